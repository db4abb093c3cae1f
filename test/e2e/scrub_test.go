package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestScrubReportsCorruptAuditFile damages an older file of the audit record, which is not read at the start. With its default settings the server must report the
// damage by itself, in the log and as a metric.
func TestScrubReportsCorruptAuditFile(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1))
	c.MustCtl("user", "add", "alice:secret")
	testkit.Check(t, c.Members[0].Stop())
	path := filepath.Join(c.Members[0].DataDir, "audit", "0000000000000001.audit")
	c.Members[0].Launch() // begins the next file
	c.Members[0].AwaitReady()
	c.MustCtl("user", "add", "bob:secret")
	testkit.Check(t, c.Members[0].Stop())
	data, err := os.ReadFile(path)
	testkit.Check(t, err)
	data[400] ^= 1
	testkit.Check(t, os.WriteFile(path, data, 0o600))
	c.Members[0].Start()
	c.Members[0].AwaitLog("the scrub found a corrupt file")
	c.Members[0].AwaitLog(path)
	if got := c.Metric(0, "holdfast_damaged_files"); got != 1 {
		t.Errorf("holdfast_damaged_files = %v, want 1", got)
	}
}
