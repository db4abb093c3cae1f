package upgrade

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestNewFeatures uses what the first release does not know while one of its members is still in the cluster, and leads: each works, or
// says that the cluster has to be upgraded first, and that member goes on.
func TestNewFeatures(t *testing.T) {
	if testing.Short() {
		t.Skip("minutes: `make test-upgrade` runs it")
	}
	t.Parallel()
	r := newRolling(t, firstRelease)
	before, now := r.former, r.today
	r.startServers()
	r.load()
	r.change(0, now, false)
	r.change(1, now, false)
	one, two, old := r.members[0], r.members[1], r.members[2]
	r.lead(2)

	must := func(m *Server, args ...string) string {
		t.Helper()
		out, err := one.run(append(args, r.endpoints(m)...)...)
		check(t, err)
		return out
	}
	refused := func(want string, m *Server, args ...string) {
		t.Helper()
		out, err := one.run(append(args, r.endpoints(m)...)...)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("holdfast %s: want %q, got %v\n%s", strings.Join(args, " "), want, err, out)
		}
	}

	code := one.path("code")
	refused("earlier release", old, "backup", "recovery", "create")
	check(t, os.WriteFile(code, []byte(must(one, "backup", "recovery", "create")), 0o600))
	refused("earlier release", old, "backup", one.path("old.backup"))
	must(one, "backup", one.path("by-hand.backup"))
	_, err := one.run("backup", "verify", one.path("by-hand.backup"), "--code-file", code)
	check(t, err)

	refused("has to be upgraded", one, "backup", "schedule", one.path("backups"))

	// A dead disk: the lost member is removed by hand.
	lost := two.id(t)
	check(t, two.Kill())
	check(t, os.RemoveAll(two.path("data")))
	join := func() []string {
		return append(r.args[1][:len(r.args[1]):len(r.args[1])], "--join", strings.TrimSpace(must(one, "token", "create")))
	}
	check(t, two.spawn(join()))
	check(t, one.await("the new member says what is missing", func() error {
		if !strings.Contains(two.log.String(), "has to be upgraded") {
			return errors.New(two.log.tail())
		}
		return nil
	}))
	check(t, two.Kill())
	check(t, os.RemoveAll(two.path("data")))
	must(one, "ctl", "member", "remove", lost)
	check(t, two.Start(join()))
	check(t, one.await("there are three voters", func() error {
		out := must(one, "ctl", "member", "list", "-w", "simple")
		if n := strings.Count(out, ", false"); n != 3 {
			return fmt.Errorf("%d voters:\n%s", n, out)
		}
		return nil
	}))

	// A damaged state.
	check(t, two.Stop())
	check(t, damage(two.path("data")))
	check(t, two.Start(r.args[1]))
	check(t, two.await("the damaged state is replaced", func() error { // at the start, or when a check of the whole disk finds it
		if !strings.Contains(two.log.String(), "replaced the corrupt state") {
			return errors.New(two.log.tail())
		}
		return nil
	}))

	select {
	case <-old.done:
		t.Errorf("the member of the released version has ended:\n%s", old.log.tail())
	default:
	}

	// A schedule, and a member that goes back afterwards.
	r.change(2, now, false)
	must(one, "backup", "schedule", one.path("backups"))
	r.change(2, before, false)
	check(t, one.await("status says that the schedule may stand still", func() error {
		if out, _ := one.run(append([]string{"status"}, r.endpoints(one)...)...); !strings.Contains(out, "scheduled backups stop while it is the leader") {
			return errors.New(out)
		}
		return nil
	}))

	r.rest()
	r.running.Wait()
	r.compare("after all new features were used")
}

// id is the member's, as commands take it.
func (s *Server) id(t *testing.T) string {
	t.Helper()
	var status struct {
		Header struct {
			MemberID uint64 `json:"member_id,string"`
		}
	}
	check(t, s.must("client", "POST", "/v3/maintenance/status", map[string]string{}, &status))
	return fmt.Sprintf("%x", status.Header.MemberID)
}

// lead has member i lead.
func (r *rolling) lead(i int) {
	r.t.Helper()
	m := r.members[i]
	check(r.t, m.await("it leads", func() error {
		var status struct {
			Header struct {
				MemberID string `json:"member_id"`
			}
			Leader string
		}
		if err := m.must("client", "POST", "/v3/maintenance/status", map[string]string{}, &status); err != nil {
			return err
		}
		if status.Leader == status.Header.MemberID {
			return nil
		}
		for _, from := range r.members {
			if err := from.must("client", "POST", "/v3/maintenance/transfer-leadership", map[string]string{"targetID": status.Header.MemberID}, nil); err == nil {
				break
			}
		}
		return fmt.Errorf("%s leads", status.Leader)
	}))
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
