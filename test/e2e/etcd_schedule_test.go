package e2e

import (
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// TestEtcdSnapshotSuspendsBackups follows etcd's runbook for a cluster with scheduled backups.
func TestEtcdSnapshotSuspendsBackups(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("builds etcdutl; `make test-e2e` runs it")
	}
	c := withClients(t, clustertest.Start(t, clustertest.Etcd, 3))
	for _, m := range c.Members {
		m.Env = append(m.Env, "HOLDFAST_ENDPOINTS="+m.URL(clustertest.Client), "HOLDFAST_CACERT="+c.CA.CertFile(),
			"HOLDFAST_CLIENT_CERT="+c.ClientCert.CertFile(), "HOLDFAST_CLIENT_KEY="+c.ClientCert.KeyFile())
	}
	backups := c.Path("backups")
	check(t, os.Mkdir(backups, 0o700))
	c.Must("backup", "recovery", "create")
	c.Admin.Retry("backup", "schedule", backups, "--keep", "30d")

	restoreAll := func() {
		file := c.saveSnapshot(0)
		for _, m := range c.Members {
			check(t, m.Stop())
		}
		for i, m := range c.Members {
			check(t, os.RemoveAll(m.DataDir))
			check(t, os.Mkdir(m.DataDir, 0o700))
			c.placeSnapshot(i, file)
		}
		c.Members[0].Launch()
		c.Members[1].Start()
		c.Members[0].AwaitReady()
	}
	wantSuspended := func() {
		t.Helper()
		for _, m := range c.Running() {
			m.Refused([]string{"status", "--check"}, "backup recovery create", "backup schedule "+backups, "--keep 30d")
		}
	}

	restoreAll()
	wantSuspended()

	// A snapshot of the undecided cluster passes the schedule on.
	c.Start()
	restoreAll()
	wantSuspended()

	// Neither the late member nor a restart undoes the decision.
	c.Admin.Retry("backup", "schedule", "none")
	check(t, c.Members[1].Stop())
	c.Start()
	for i, m := range c.Members {
		c.putAt(i, "catch up")
		if out := m.Retry("backup", "status"); strings.Contains(out, "SUSPENDED") {
			t.Errorf("%s still has a suspended schedule:\n%s", m, out)
		}
	}
}
