package node_test

import (
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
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
func (m *testMember) probe(path string) (ok bool, body string) {
	m.t.Helper()
	req, err := http.NewRequestWithContext(timeout(m.t), http.MethodGet, m.Config.Advertise.Client[0].String()+path, nil)
	check(m.t, err)
	resp, err := http.DefaultClient.Do(req)
	check(m.t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	check(m.t, err)
	return resp.StatusCode == http.StatusOK, string(text)
}

// TestSlowDiskIsNotReady delays the log syncs of the leader. Only its readiness check fails, the
// status of another member reports it, and it recovers although the cluster is idle.
func TestSlowDiskIsNotReady(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := etcdCluster(t, 3)
	var slowMember atomic.Pointer[testMember]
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
	others := slices.DeleteFunc(slices.Clone(members), func(m *testMember) bool { return m == slow })
	cl := dial(t, others...)
	// A status request makes the member compare its disk without waiting for the next round.
	problem := func(m *testMember) string {
		s, err := m.Node.Status(timeout(t), policy.NewSystem("test"))
		check(t, err)
		if i := slices.IndexFunc(s.Needs, func(n admintypes.StatusNeed) bool { return n.Reason == "disk-slow" }); i >= 0 {
			return s.Needs[i].What
		}
		return ""
	}

	slowMember.Store(slow)
	put(t, cl, "k", "v")
	slow.AwaitLog("log syncs are persistently slow")
	testkit.Until(t, "the member reports its disk", func() bool { return problem(slow) != "" })
	if what := problem(others[0]); !strings.Contains(what, "the disk of "+slow.Config.Name) {
		t.Errorf("another member reports %q", what)
	}
	testkit.Until(t, "a startup probe succeeds despite the slow disk", func() bool {
		ok, _ := slow.probe("/readyz")
		return ok
	})

	for _, path := range []string{"/readyz", "/readyz/disk_latency"} {
		if ok, body := slow.probe(path); ok || !strings.Contains(body, "[-]disk_latency failed: the disk is slow") {
			t.Errorf("%s: %s", path, body)
		}
	}
	for _, m := range others {
		if ok, body := m.probe("/readyz/disk_latency"); !ok {
			t.Errorf("%s has a fast disk: %s", m.Config.Name, body)
		}
	}
	for _, path := range []string{"/livez", "/health?serializable=true", "/readyz?exclude=disk_latency&exclude=linearizable_read"} {
		if ok, body := slow.probe(path); !ok {
			t.Errorf("%s: %s", path, body)
		}
	}

	slowMember.Store(nil)
	slow.AwaitLog("log syncs are no longer slow")
	testkit.Until(t, "the member is ready again", func() bool {
		ok, _ := slow.probe("/readyz")
		return ok
	})

	if what := problem(others[0]); what != "" {
		t.Errorf("after the recovery, the status reports %q", what)
	}
}
