package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// smallDisk mounts a memory file system of the given size, in MiB, for member 0, and returns a function that mounts it
// again with other options.
func smallDisk(t *testing.T, c *testCluster, mib int) func(options string) {
	t.Helper()
	dir := c.Members[0].DataDir
	check(t, os.MkdirAll(dir, 0o700))
	if out, err := exec.Command("mount", "-t", "tmpfs", "-o", fmt.Sprintf("size=%dm", mib), "none", dir).CombinedOutput(); err != nil {
		t.Skipf("needs the right to mount: %v\n%s", err, out)
	}
	t.Cleanup(func() {
		for _, m := range c.Members {
			m.Kill()
		}
		if out, err := exec.Command("umount", dir).CombinedOutput(); err != nil {
			t.Errorf("umount: %v\n%s", err, out)
		}
	})
	return func(options string) {
		t.Helper()
		if out, err := exec.Command("mount", "-o", "remount,"+options, dir).CombinedOutput(); err != nil {
			t.Fatalf("mount -o remount,%s: %v\n%s", options, err, out)
		}
	}
}

// endsOrRefuses waits until the member has ended or tells its writers that there is no space. It reports whether it lives.
func endsOrRefuses(t *testing.T, c *testCluster, l *load) bool {
	t.Helper()
	m := c.Members[0]
	testkit.Until(t, "the member exits or refuses writes", func() bool {
		last := l.last.Load()
		return !m.Running() || last != nil && strings.Contains((*last).Error(), "database space exceeded")
	})
	if m.Running() {
		return true
	}
	saysNoSpace(t, m.Process)
	return false
}

// saysNoSpace wants an ended member to have ended for want of space, and to say so.
func saysNoSpace(t *testing.T, p *testkit.Process) {
	t.Helper()
	if log := p.Log.String(); p.Wait() == nil || !strings.Contains(log, "no space left on device") || strings.Contains(log, "goroutine ") {
		t.Errorf("the member exited with %v, want a failure for lack of space, without a stack trace:\n%s", p.Wait(), log)
	}
}

// TestSmallVolumeFillsWithoutLosingWrites fills a disk, slowly with writes and at once with another program's file. The member refuses writes with NOSPACE or ends with the
// reason. When there is space again, it serves every acknowledged write and accepts new ones.
func TestSmallVolumeFillsWithoutLosingWrites(t *testing.T) {
	if testing.Short() {
		t.Skip("takes minutes on a busy machine; `make test-full-disk` runs it")
	}
	for _, how := range []string{"slowly", "at once", "slowly, without a reserve", "at once, without a reserve"} {
		t.Run(how, func(t *testing.T) {
			var extra []string
			if strings.Contains(how, "without") {
				extra = []string{"--disk-reserve-bytes", "-1"}
			}
			c := withClients(t, clustertest.New(t, clustertest.Etcd, 1, clustertest.Flags(extra...)))
			remount := smallDisk(t, c, 200)
			c.Members[0].Start()
			l := startLoad(c, "load", 4, 64<<10)
			l.more(100)
			ballast := filepath.Join(c.Members[0].DataDir, "lost+found", "ballast")
			if strings.HasPrefix(how, "at once") {
				check(t, os.Mkdir(filepath.Dir(ballast), 0o700))
				f, err := os.Create(ballast)
				check(t, err)
				for block := make([]byte, 1<<20); err == nil; {
					_, err = f.Write(block)
				}
				check(t, f.Close())
			}
			lives := endsOrRefuses(t, c, l)
			if lives && extra != nil {
				t.Error("the member refuses writes, want an exit when there is no reserve")
			}
			l.cancel()
			l.done.Wait()
			if lives {
				l.verify(0) // reads go on
				c.Members[0].Kill()
			}
			for range 2 { // without room a start serves or refuses, and damages nothing
				c.Members[0].Launch()
				logsWithin(c.Members[0].Process, clustertest.ReadyLine, 15*time.Second)
				select {
				case <-c.Members[0].Done(): // before it was ready or soon after
					saysNoSpace(t, c.Members[0].Process)
				case <-time.After(2 * time.Second):
					l.verify(0)
					c.Members[0].Kill()
				}
			}
			check(t, os.RemoveAll(filepath.Dir(ballast)))
			remount("size=1g")
			c.Members[0].Start()
			l.verify(0)
			restarted := time.Now()
			c.retryRequest(0, "a write", func(ctx context.Context, cl *clientv3.Client) error {
				_, err := cl.Put(ctx, "after", "room again")
				if err != nil {
					c.mustCtl("alarm", "disarm")
				}
				return err
			})
			requireWithin(t, 20*time.Second, restarted, "resuming writes")
			check(t, c.Members[0].Stop())
			out, err := c.Run("debug", "scrub", "--made-by", "etcd", "--data-dir", c.Members[0].DataDir)
			if err != nil {
				t.Errorf("the scrub reports corruption: %v\n%s", err, out)
			}
			t.Logf("alive when full: %v; %d writes acknowledged", lives, l.ledger.Acknowledged())
		})
	}
}

// TestSmallVolumeThatIsReadOnlyStopsStartup starts a member on a read-only file system, and makes the file system of a running member read-only.
func TestSmallVolumeThatIsReadOnlyStopsStartup(t *testing.T) {
	t.Parallel()
	c := withClients(t, clustertest.New(t, clustertest.Etcd, 1))
	remount := smallDisk(t, c, 200)
	c.Members[0].Start()
	l := startLoad(c, "load", 2, 1000)
	l.more(100)
	l.cancel()
	l.done.Wait()
	check(t, c.Members[0].Stop())
	remount("ro")
	c.Members[0].Launch()
	select {
	case <-c.Members[0].Done():
	case <-time.After(15 * time.Second):
		t.Fatalf("the member is still running, want an exit:\n%s", c.Members[0].Log.Tail())
	}
	if log := c.Members[0].Log.String(); c.Members[0].Wait() == nil || !strings.Contains(log, "read-only file system") {
		t.Errorf("the member exited with %v, want an error about the read-only file system:\n%s", c.Members[0].Wait(), log)
	}
	remount("rw")
	c.Members[0].Start()
	l.verify(0)
}
