package lifecycle

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
)

// planted lists the bugs that revert one fix each.
var planted = []struct {
	bug       faultinject.Bug
	plan      string // is known to find it
	trigger   string // a pattern for the generated plans that are tried first
	violation string // a pattern for the failure, so that no other fault counts
}{
	{faultinject.SpliceHistories, "schedule issue(copy-put-back)", `copy-put-back`, `differs from the model|matches no history|has writes that the cluster lost|writes-lost`},
	{faultinject.IgnoreGap, "schedule issue(file-missing)", `file-missing`, `although the files reach`},
	{faultinject.CommitUnwrittenCode, "schedule rotate-backup(destination-full)", `rotate-backup\(destination-full`, `the operator has never seen`},
	{faultinject.ReviveFormer, "schedule follow take-over", `take-over`, `both accept writes`},
	{faultinject.RollBackKeys, "schedule rotate-kms restore-at", `(rotate-kms|rotate-all|revoke).* restore-at`, `cannot decrypt|was revoked in step`},
	{faultinject.StaleStandbyTrust, "follow rotate-ca", `follow\S* (\S+ )?rotate-ca`, `standby status .* does not show`},
}

// TestPlanted requires that a plan finds each planted bug. If the known plan misses the bug, generated
// plans may try. At the full size, only those try.
func TestPlanted(t *testing.T) {
	if testing.Short() {
		t.Skip("some bugs show only after a timeout of minutes")
	}
	binary := clustertest.LabBinary(t)
	// Only the seeds that start on the binary under test can have mishaps from the first step on.
	all := slices.DeleteFunc(establishedPlans(), func(p plan) bool { return p.start.released })

	for _, test := range planted {
		t.Run(string(test.bug), func(t *testing.T) {
			t.Parallel()
			const attempts = 6
			plans := soonest(all, regexp.MustCompile(test.trigger))[:attempts]
			if !sample.Full() {
				plans = append(parsePlans(t, serverMode, fixedPlan{1, test.plan}), plans...)
			}

			for i, p := range plans {
				o := runPlan(t, binary, string(test.bug), p)
				if regexp.MustCompile(test.violation).MatchString(string(o.failure)) {
					first, _, _ := strings.Cut(string(o.failure), "\n")
					t.Logf("found in attempt %d by %s: %s", i+1, o.where(), first)
					return
				}
				judge(t, o)
			}
			t.Errorf("not found by %d plans", len(plans))
		})
	}
}

// soonest sorts plans by how early they match a pattern.
func soonest(plans []plan, pattern *regexp.Regexp) []plan {
	position := func(p plan) int {
		for n := range p.moves {
			if pattern.MatchString(plan{mode: p.mode, start: p.start, moves: p.moves[:n+1]}.String()) {
				return n
			}
		}
		return len(p.moves)
	}
	return slices.SortedStableFunc(slices.Values(plans), func(a, b plan) int { return cmp.Compare(position(a), position(b)) })
}
