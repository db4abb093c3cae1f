package e2e

import (
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestReadOnlyVolumeStopsStartup starts a member on a read-only file system, and makes the file system of a running member read-only.
func TestReadOnlyVolumeStopsStartup(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 1))
	remount := fixture.SmallDisk(t, c, 200)
	c.Members[0].Start()
	l := fixture.StartLoad(c, "load", 2, 1000)
	l.More(100)
	l.Cancel()
	l.Done.Wait()
	testkit.Check(t, c.Members[0].Stop())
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
	l.Verify(0)
}
