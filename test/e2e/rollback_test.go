package e2e

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// copies of a data directory: what a member left at a moment.
func keepCopy(t *testing.T, dir, name string) string {
	t.Helper()
	to := dir + "." + name
	testkit.Check(t, os.CopyFS(to, os.DirFS(dir)))
	return to
}

func replaceBy(t *testing.T, dir, copied, name string) {
	t.Helper()
	testkit.Check(t, os.RemoveAll(filepath.Join(dir, name)))
	if info, err := os.Stat(filepath.Join(copied, name)); err == nil && !info.IsDir() {
		data, err := os.ReadFile(filepath.Join(copied, name))
		testkit.Check(t, err)
		testkit.Check(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
		return
	}
	testkit.Check(t, os.CopyFS(filepath.Join(dir, name), os.DirFS(filepath.Join(copied, name))))
}

// TestOlderFilesAreDetectedAtStartup replaces each part of a data directory by an older copy. The start must fail with advice or, if nothing is lost, the member must
// serve every acknowledged write.
func TestOlderFilesAreDetectedAtStartup(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1, clustertest.Flags("--snapshot-count", "300", "--snapshot-catchup-entries", "100")))
	dir := c.Members[0].DataDir
	first := fixture.StartLoad(c, "first", 4, 500)
	first.More(600)
	first.Stop(0)
	c.Members[0].Kill()
	old := keepCopy(t, dir, "old")
	if out, err := c.Run("seal", "recovery", "create", "--made-by", "etcd", "--data-dir", dir); err != nil { // a newer KEYRING
		t.Fatalf("%v\n%s", err, out)
	}
	c.Members[0].Start()
	second := fixture.StartLoad(c, "second", 4, 500)
	second.More(1500)
	second.Stop(0)
	fixture.Wait(context.Background(), 1500*time.Millisecond) // the log is cut
	c.MustCtl("defrag")
	c.Members[0].Kill()
	now := keepCopy(t, dir, "now")

	for name, parts := range map[string][]string{
		"log": {"log"}, "state": {"state-1"}, "KEYRING": {"KEYRING"}, "CURRENT": {"CURRENT"}, "log and CURRENT": {"log", "CURRENT"},
		"state and CURRENT": {"state-1", "CURRENT"}, "log and state": {"log", "state-1"}, "all but KEYRING": {"log", "state-1", "CURRENT"},
	} {
		testkit.Check(t, os.RemoveAll(dir))
		testkit.Check(t, os.CopyFS(dir, os.DirFS(now)))
		for _, p := range parts {
			replaceBy(t, dir, old, p)
		}
		c.Members[0].Launch()
		p := c.Members[0].Process
		if fixture.LogsWithin(p, clustertest.ReadyLine, fixture.StartLimit) {
			lost := first.Ledger.Compare(first.Read(0)) != nil || second.Ledger.Compare(second.Read(0)) != nil
			switch {
			case name == "CURRENT" && !lost: // everything else is newer, and knows it
			case name == "all but KEYRING" && lost: // to one member alone an old directory looks like an old moment: docs/formats/raft-log.md
			default:
				t.Errorf("%s: served; acknowledged writes lost: %v", name, lost)
			}
			p.Kill()
			continue
		}
		select {
		case <-p.Done():
		case <-time.After(time.Second):
			t.Errorf("%s: the member hangs, want it to serve or exit", name)
		}
		lines := strings.Split(strings.TrimSpace(p.Log.String()), "\n")
		if last := lines[len(lines)-1]; p.Wait() == nil || !strings.Contains(last, `"hint"`) {
			t.Errorf("%s: want a refusal with a hint, got: %s", name, last)
		} else {
			_, why, _ := strings.Cut(last, `"msg":`)
			t.Logf("%s: refused: %.330s", name, why)
		}
		p.Kill()
	}
	testkit.Check(t, os.RemoveAll(dir))
	testkit.Check(t, os.CopyFS(dir, os.DirFS(now)))
	c.Members[0].Start()
	first.Verify(0)
	second.Verify(0)
}

// TestMemberWithOlderDirectoryExits starts one member of three with an older copy of its whole directory. The member learns from the leader that it lacks
// entries that it has acknowledged, and ends with advice. The others lose nothing.
func TestMemberWithOlderDirectoryExits(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 3))
	l := fixture.StartLoad(c, "load", 4, 300)
	l.More(200)
	victim := (slices.Index(c.Members, c.Leader()) + 1) % 3
	c.Members[victim].Kill()
	dir := c.Members[victim].DataDir
	old := keepCopy(t, dir, "old")
	c.Members[victim].Start()
	l.More(300)
	fixture.Wait(context.Background(), 500*time.Millisecond) // the leader hears how far it is
	c.Members[victim].Kill()
	testkit.Check(t, os.RemoveAll(dir))
	testkit.Check(t, os.Rename(old, dir))
	c.Members[victim].Launch()
	p := c.Members[victim]
	select {
	case <-p.Done():
	case <-time.After(20 * time.Second):
		t.Fatalf("the member runs on an older directory, want an exit:\n%s", p.Log.Tail())
	}
	if log := p.Log.String(); p.Wait() == nil || !strings.Contains(log, "older than the rest") || !strings.Contains(log, "join as a new member") || strings.Contains(log, "goroutine ") {
		t.Errorf("the member exited with %v, want a hint to join as a new member:\n%s", p.Wait(), log)
	}
	l.More(100)
	others := []int{(victim + 1) % 3, (victim + 2) % 3}
	l.Stop(others...)
}
