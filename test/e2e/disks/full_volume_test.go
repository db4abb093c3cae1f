package disks

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// endsOrRefuses waits until the member has ended or tells its writers that there is no space. It reports whether it lives.
func endsOrRefuses(t *testing.T, c *fixture.TestCluster, l *fixture.Load) bool {
	t.Helper()
	m := c.Members[0]
	testkit.Until(t, "the member exits or refuses writes", func() bool {
		last := l.Last.Load()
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

// TestVolumeFillsWithoutLosingWrites fills a disk, slowly with writes and at once with another program's file. The member refuses writes with NOSPACE or ends with the
// reason. When there is space again, it serves every acknowledged write and accepts new ones.
func TestVolumeFillsWithoutLosingWrites(t *testing.T) {
	t.Parallel()
	ways := []string{"slowly", "at once, without a reserve", "at once", "slowly, without a reserve"}
	for _, how := range sample.Pick(ways[:2], ways) {
		t.Run(how, func(t *testing.T) {
			var extra []string
			if strings.Contains(how, "without") {
				extra = []string{"--disk-reserve-bytes", "-1"}
			}
			c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 1, clustertest.Flags(extra...)))
			remount := fixture.SmallDisk(t, c, 200)
			c.Members[0].Start()
			l := fixture.StartLoad(c, "load", 4, 64<<10)
			l.More(100)
			ballast := filepath.Join(c.Members[0].DataDir, "lost+found", "ballast")
			if strings.HasPrefix(how, "at once") {
				testkit.Check(t, os.Mkdir(filepath.Dir(ballast), 0o700))
				f, err := os.Create(ballast)
				testkit.Check(t, err)
				for block := make([]byte, 1<<20); err == nil; {
					_, err = f.Write(block)
				}
				testkit.Check(t, f.Close())
			}
			lives := endsOrRefuses(t, c, l)
			if lives && extra != nil {
				t.Error("the member refuses writes, want an exit when there is no reserve")
			}
			l.Cancel()
			l.Done.Wait()
			if lives {
				l.Verify(0) // reads go on
				c.Members[0].Kill()
			}
			for range 2 { // without room a start serves or refuses, and damages nothing
				c.Members[0].Launch()
				fixture.LogsWithin(c.Members[0].Process, clustertest.ReadyLine, 15*time.Second)
				select {
				case <-c.Members[0].Done(): // before it was ready or soon after
					saysNoSpace(t, c.Members[0].Process)
				case <-time.After(2 * time.Second):
					l.Verify(0)
					c.Members[0].Kill()
				}
			}
			testkit.Check(t, os.RemoveAll(filepath.Dir(ballast)))
			remount("size=1g")
			c.Members[0].Start()
			l.Verify(0)
			restarted := time.Now()
			c.RetryRequest(0, "a write", func(ctx context.Context, cl *clientv3.Client) error {
				_, err := cl.Put(ctx, "after", "room again")
				if err != nil {
					c.MustCtl("alarm", "disarm")
				}
				return err
			})
			fixture.RequireWithin(t, 20*time.Second, restarted, "resuming writes")
			testkit.Check(t, c.Members[0].Stop())
			out, err := c.Run("debug", "scrub", "--made-by", "etcd", "--data-dir", c.Members[0].DataDir)
			if err != nil {
				t.Errorf("the scrub reports corruption: %v\n%s", err, out)
			}
			t.Logf("alive when full: %v; %d writes acknowledged", lives, l.Ledger.Acknowledged())
		})
	}
}
