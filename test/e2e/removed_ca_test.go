package e2e

import (
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestRemovedCAVariableStopsOnlyNewMembers(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, clustertest.Etcd, 1)
	c.CA = nil
	m, env := c.Members[0], []string{"ETCD_CA_FILE=ca.crt"}
	m.Env = env
	m.Launch()
	m.AwaitLog("a removed security setting")
	if m.Wait() == nil || m.Log.Contains(clustertest.ReadyLine) {
		t.Fatal("a new member has started, want a refusal")
	}
	m.Env = nil
	m.Start()
	testkit.Check(t, m.Stop())
	m.Env = env
	m.Start()
	m.AwaitLog("weakened: ETCD_CA_FILE")
}
