package health_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// probe requests a health endpoint of the member.
func probe(m *inprocess.Member, path string) (ok bool, body string) {
	m.T.Helper()
	req, err := http.NewRequestWithContext(inprocess.Context(m.T), http.MethodGet, m.Config.Advertise.Client[0].String()+path, nil)
	testkit.Check(m.T, err)
	resp, err := http.DefaultClient.Do(req)
	testkit.Check(m.T, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	testkit.Check(m.T, err)
	return resp.StatusCode == http.StatusOK, string(text)
}

// TestSlowDiskIsNotReady delays the log syncs of the leader. Only its readiness check fails, the
// status of another member reports it, and it recovers although the cluster is idle.
func TestSlowDiskIsNotReady(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := inprocess.NewEtcd(t, 3)
	var slowMember atomic.Pointer[inprocess.Member]
	for _, m := range members {
		// The files are in memory, so that a busy disk of the host cannot make the peers slow.
		m.Env.FS = errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSyncData && filepath.Ext(op.Path) == ".seg" && slowMember.Load() == m {
				<-time.After(300 * time.Millisecond)
			}
			return nil
		}))
	}
	inprocess.Start(members...)
	slow := inprocess.Settle(members...)
	others := slices.DeleteFunc(slices.Clone(members), func(m *inprocess.Member) bool { return m == slow })
	cl := inprocess.Dial(t, others...)
	// A status request makes the member compare its disk without waiting for the next round.
	problem := func(m *inprocess.Member) string {
		s, err := m.Node.Status(inprocess.Context(t), policy.NewSystem("test"))
		testkit.Check(t, err)
		if i := slices.IndexFunc(s.Needs, func(n admintypes.StatusNeed) bool { return n.Reason == "disk-slow" }); i >= 0 {
			return s.Needs[i].What
		}
		return ""
	}

	slowMember.Store(slow)
	inprocess.Put(t, cl, "k", "v")
	slow.AwaitLog("log syncs are persistently slow")
	testkit.Until(t, "the member reports its disk", func() bool { return problem(slow) != "" })
	if what := problem(others[0]); !strings.Contains(what, "the disk of "+slow.Config.Name) {
		t.Errorf("another member reports %q", what)
	}
	testkit.Until(t, "a startup probe succeeds despite the slow disk", func() bool {
		ok, _ := probe(slow, "/readyz")
		return ok
	})

	for _, path := range []string{"/readyz", "/readyz/disk_latency"} {
		if ok, body := probe(slow, path); ok || !strings.Contains(body, "[-]disk_latency failed: the disk is slow") {
			t.Errorf("%s: %s", path, body)
		}
	}
	for _, m := range others {
		if ok, body := probe(m, "/readyz/disk_latency"); !ok {
			t.Errorf("%s has a fast disk: %s", m.Config.Name, body)
		}
	}
	for _, path := range []string{"/livez", "/health?serializable=true", "/readyz?exclude=disk_latency&exclude=linearizable_read"} {
		if ok, body := probe(slow, path); !ok {
			t.Errorf("%s: %s", path, body)
		}
	}

	slowMember.Store(nil)
	slow.AwaitLog("log syncs are no longer slow")
	testkit.Until(t, "the member is ready again", func() bool {
		ok, _ := probe(slow, "/readyz")
		return ok
	})

	if what := problem(others[0]); what != "" {
		t.Errorf("after the recovery, the status reports %q", what)
	}
}

// TestHungDiskIsAProblem blocks the log syncs of one member, which keeps responding to probes.
func TestHungDiskIsAProblem(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for name, size := range map[string]int{"single member": 1, "follower": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := inprocess.NewEtcd(t, size)
			var hung atomic.Pointer[inprocess.Member]
			repaired, repair := context.WithCancel(t.Context())
			defer repair()
			for _, m := range members {
				m.Env.FS = errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
					if op.Kind == errorfs.OpFileSyncData && filepath.Ext(op.Path) == ".seg" && hung.Load() == m {
						<-repaired.Done()
					}
					return nil
				}))
			}
			inprocess.Start(members...)
			leader := inprocess.Settle(members...)
			hung.Store(members[(slices.Index(members, leader)+1)%size])
			cl := inprocess.Dial(t, leader)
			var writer sync.WaitGroup
			defer writer.Wait()
			defer repair()
			writer.Go(func() {
				for _, err := cl.Put(repaired, "k", "v"); err != nil && repaired.Err() == nil; {
					_, err = cl.Put(repaired, "k", "v")
				}
			})
			await := func(healthy bool) {
				for _, m := range members {
					testkit.Check(t, testkit.PollSlowly(t.Context(), time.Minute, func() error {
						s, err := m.Node.Status(t.Context(), policy.NewSystem("test"))
						if err == nil && slices.ContainsFunc(s.Needs, func(n admintypes.StatusNeed) bool { return n.Reason == "member-behind" }) == healthy {
							err = fmt.Errorf("%s reports %+v, want member-behind only while the disk hangs", m.Config.Name, s.Needs)
						}
						return err
					}))
				}
			}
			await(false)
			repair()
			await(true)
		})
	}
}
