package upstream

import (
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestEtcdSnapshotSuspendsBackups follows etcd's runbook for a cluster with scheduled backups.
func TestEtcdSnapshotSuspendsBackups(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 3))
	for _, m := range c.Members {
		m.Env = append(m.Env, "HOLDFAST_ENDPOINTS="+m.URL(clustertest.Client), "HOLDFAST_CACERT="+c.CA.CertFile(),
			"HOLDFAST_CLIENT_CERT="+c.ClientCert.CertFile(), "HOLDFAST_CLIENT_KEY="+c.ClientCert.KeyFile())
	}
	backups := c.Path("backups")
	testkit.Check(t, os.Mkdir(backups, 0o700))
	c.Must("backup", "recovery", "create")
	c.Admin.Retry("backup", "schedule", backups, "--keep", "30d")

	restoreAll := func() {
		file := c.SaveSnapshot(0)
		for _, m := range c.Members {
			testkit.Check(t, m.Stop())
		}
		for i, m := range c.Members {
			testkit.Check(t, os.RemoveAll(m.DataDir))
			testkit.Check(t, os.Mkdir(m.DataDir, 0o700))
			c.PlaceSnapshot(i, file)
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
	testkit.Check(t, c.Members[1].Stop())
	c.Start()
	for i, m := range c.Members {
		c.PutAt(i, "catch up")
		if out := m.Retry("backup", "status"); strings.Contains(out, "SUSPENDED") {
			t.Errorf("%s still has a suspended schedule:\n%s", m, out)
		}
	}
}
