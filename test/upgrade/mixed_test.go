package upgrade

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// newFeaturesWorkOrNeedUpgrade uses what the first release does not know while one of its members is still in the cluster, and leads: each works, or
// says that the cluster has to be upgraded first, and that member goes on.
func newFeaturesWorkOrNeedUpgrade(t *testing.T, release release) {
	r := startRolling(t, release, clustertest.Server)
	before, now := r.former, r.today
	r.load()
	r.change(0, now, false)
	r.change(1, now, false)
	one, two, old := r.Members[0], r.Members[1], r.Members[2]
	r.lead(2)

	must := func(m *clustertest.Host, args ...string) string {
		t.Helper()
		out, err := one.Run(append(args, r.endpoints(m)...)...)
		check(t, err)
		return out
	}
	refused := func(want string, m *clustertest.Host, args ...string) {
		t.Helper()
		out, err := one.Run(append(args, r.endpoints(m)...)...)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("holdfast %s: want %q, got %v\n%s", strings.Join(args, " "), want, err, out)
		}
	}

	code := one.Path("code")
	refused("earlier release", old, "backup", "recovery", "create")
	check(t, os.WriteFile(code, []byte(must(one, "backup", "recovery", "create")), 0o600))
	refused("earlier release", old, "backup", "create", one.Path("old.backup"))
	must(one, "backup", "create", one.Path("by-hand.backup"))
	_, err := one.Run("backup", "verify", one.Path("by-hand.backup"), "--code-file", code)
	check(t, err)

	refused("has to be upgraded", one, "backup", "schedule", one.Path("backups"))

	// A dead disk: the lost member is removed by hand.
	lost := memberID(t, two)
	two.Kill()
	check(t, os.RemoveAll(two.DataDir))
	join := func() []string {
		return []string{"--join", strings.TrimSpace(must(one, "token", "create"))}
	}
	two.Launch(join()...)
	two.AwaitLog("has to be upgraded")
	two.Kill()
	check(t, os.RemoveAll(two.DataDir))
	must(one, "ctl", "member", "remove", lost)
	two.Start(join()...)
	r.Settle()

	// A damaged state.
	_ = two.Stop()
	check(t, damage(two.DataDir))
	two.Start()
	two.AwaitLog("replaced the corrupt state") // at the start, or when a scrub finds it

	if !old.Running() {
		t.Errorf("the member of the release has exited:\n%s", old.Log.Tail())
	}

	// A schedule, and a member that goes back afterwards.
	r.change(2, now, false)
	must(one, "backup", "schedule", one.Path("backups"))
	r.change(2, before, false)
	one.Eventually("status says that the schedule may stand still", func() error {
		if out, _ := one.Run(append([]string{"status"}, r.endpoints(one)...)...); !strings.Contains(out, "scheduled backups stop while it is the leader") {
			return errors.New(out)
		}
		return nil
	})

	r.stopLoad()
	r.compare("after all new features were used")
}

// memberID returns the ID of a member in the format of commands.
func memberID(t *testing.T, m *clustertest.Host) string {
	t.Helper()
	var status struct {
		Header struct {
			MemberID uint64 `json:"member_id,string"`
		}
	}
	check(t, m.Call(clustertest.Client, "POST /v3/maintenance/status", map[string]string{}, &status))
	return fmt.Sprintf("%x", status.Header.MemberID)
}

// lead has member i lead.
func (r *rolling) lead(i int) {
	r.t.Helper()
	m := r.Members[i]
	m.Eventually(m.Name+" is the leader", func() error {
		view, err := m.View()
		if err != nil || view.Leader == view.Self {
			return err
		}
		for _, from := range r.Members {
			if err := from.Call(clustertest.Client, "POST /v3/maintenance/transfer-leadership", map[string]string{"targetID": view.Self}, nil); err == nil {
				break
			}
		}
		return fmt.Errorf("%s leads", view.Leader)
	})
}

// damage changes a byte in the largest table of a state.
func damage(data string) error {
	files, err := filepath.Glob(filepath.Join(data, "state-*", "*.sst"))
	if err != nil || len(files) == 0 {
		return errors.Join(err, errors.New("there is no table"))
	}
	largest, most := "", int64(0)
	for _, f := range files {
		if info, err := os.Stat(f); err == nil && info.Size() > most {
			largest, most = f, info.Size()
		}
	}
	text, err := os.ReadFile(largest)
	if err != nil {
		return err
	}
	text[len(text)/2] ^= 1
	return os.WriteFile(largest, text, 0o600)
}
