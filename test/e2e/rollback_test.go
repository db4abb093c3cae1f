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
)

// copies of a data directory: what a member left at a moment.
func keepCopy(t *testing.T, dir, name string) string {
	t.Helper()
	to := dir + "." + name
	check(t, os.CopyFS(to, os.DirFS(dir)))
	return to
}

func replaceBy(t *testing.T, dir, copied, name string) {
	t.Helper()
	check(t, os.RemoveAll(filepath.Join(dir, name)))
	if info, err := os.Stat(filepath.Join(copied, name)); err == nil && !info.IsDir() {
		data, err := os.ReadFile(filepath.Join(copied, name))
		check(t, err)
		check(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
		return
	}
	check(t, os.CopyFS(filepath.Join(dir, name), os.DirFS(filepath.Join(copied, name))))
}

// TestOlderFilesAreDetectedAtStartup replaces each part of a data directory by an older copy. The start must fail with advice or, if nothing is lost, the member must
// serve every acknowledged write.
func TestOlderFilesAreDetectedAtStartup(t *testing.T) {
	t.Parallel()
	c := withClients(t, clustertest.Start(t, clustertest.Etcd, 1, clustertest.Flags("--snapshot-count", "300", "--snapshot-catchup-entries", "100")))
	dir := c.Members[0].DataDir
	first := startLoad(c, "first", 4, 500)
	first.more(600)
	first.stop(0)
	c.Members[0].Kill()
	old := keepCopy(t, dir, "old")
	if out, err := c.Run("seal", "recovery", "create", "--made-by", "etcd", "--data-dir", dir); err != nil { // a newer KEYRING
		t.Fatalf("%v\n%s", err, out)
	}
	c.Members[0].Start()
	second := startLoad(c, "second", 4, 500)
	second.more(1500)
	second.stop(0)
	wait(context.Background(), 1500*time.Millisecond) // the log is cut
	c.mustCtl("defrag")
	c.Members[0].Kill()
	now := keepCopy(t, dir, "now")

	for name, parts := range map[string][]string{
		"log": {"log"}, "state": {"state-1"}, "KEYRING": {"KEYRING"}, "CURRENT": {"CURRENT"}, "log and CURRENT": {"log", "CURRENT"},
		"state and CURRENT": {"state-1", "CURRENT"}, "log and state": {"log", "state-1"}, "all but KEYRING": {"log", "state-1", "CURRENT"},
	} {
		check(t, os.RemoveAll(dir))
		check(t, os.CopyFS(dir, os.DirFS(now)))
		for _, p := range parts {
			replaceBy(t, dir, old, p)
		}
		c.Members[0].Launch()
		p := c.Members[0].Process
		if logsWithin(p, clustertest.ReadyLine, startLimit) {
			lost := first.ledger.Compare(first.read(0)) != nil || second.ledger.Compare(second.read(0)) != nil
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
	check(t, os.RemoveAll(dir))
	check(t, os.CopyFS(dir, os.DirFS(now)))
	c.Members[0].Start()
	first.verify(0)
	second.verify(0)
}

// TestMemberWithOlderDirectoryExits starts one member of three with an older copy of its whole directory. The member learns from the leader that it lacks
// entries that it has acknowledged, and ends with advice. The others lose nothing.
func TestMemberWithOlderDirectoryExits(t *testing.T) {
	t.Parallel()
	c := withClients(t, clustertest.Start(t, clustertest.Etcd, 3))
	l := startLoad(c, "load", 4, 300)
	l.more(200)
	victim := (slices.Index(c.Members, c.Leader()) + 1) % 3
	c.Members[victim].Kill()
	dir := c.Members[victim].DataDir
	old := keepCopy(t, dir, "old")
	c.Members[victim].Start()
	l.more(300)
	wait(context.Background(), 500*time.Millisecond) // the leader hears how far it is
	c.Members[victim].Kill()
	check(t, os.RemoveAll(dir))
	check(t, os.Rename(old, dir))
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
	l.more(100)
	others := []int{(victim + 1) % 3, (victim + 2) % 3}
	l.stop(others...)
}
