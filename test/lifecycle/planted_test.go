package lifecycle

import (
	"cmp"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// planted lists the bugs that revert one fix each.
var planted = []struct {
	bug       faultinject.Bug
	trigger   string // a pattern for the plans that are tried first
	violation string // a pattern for the failure, so that no other fault counts
}{
	{faultinject.SpliceHistories, `copy-put-back`, `differs from the model|matches no history|has writes that the cluster lost|writes-lost`},
	{faultinject.IgnoreGap, `file-missing`, `although the files reach`},
	{faultinject.CommitUnwrittenCode, `rotate-backup\(destination-full`, `the operator has never seen`},
	{faultinject.ReviveFormer, `take-over`, `both accept writes`},
	{faultinject.RollBackKeys, `(rotate-kms|rotate-all|revoke).* restore-at`, `cannot decrypt|was revoked in step`},
	{faultinject.StaleStandbyTrust, `follow\S* (\S+ )?rotate-ca`, `follow status .* does not show`},
}

// TestPlanted is `make test-lifecycle-planted`: generated seeds have to find each planted bug.
func TestPlanted(t *testing.T) {
	if os.Getenv("LIFECYCLE_PLANTED") == "" {
		t.Skip("`make test-lifecycle-planted` runs it")
	}
	// Only the seeds that start on the binary under test can have mishaps from the first step on.
	all := slices.DeleteFunc(establishedPlans(), func(p plan) bool { return p.start.released })
	for _, test := range planted {
		t.Run(string(test.bug), func(t *testing.T) {
			t.Parallel()
			s := settingsFor(t, clustertest.LabBinary(t), all)
			s.plant = string(test.bug)
			const attempts = 6
			for _, p := range soonest(all, regexp.MustCompile(test.trigger))[:attempts] {
				o := runPlan(t, s, p)
				if regexp.MustCompile(test.violation).MatchString(string(o.failure)) {
					first, _, _ := strings.Cut(string(o.failure), "\n")
					t.Logf("found by %s: %s", o.where(), first)
					return
				}
				judge(t, o)
			}
			t.Errorf("not found by %d seeds", attempts)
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
