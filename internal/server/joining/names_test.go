package joining_test

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// byName writes a URL with the name of the loopback address.
func byName(u string) string { return strings.Replace(u, "127.0.0.1", "localhost", 1) }

// TestNamesForAddresses creates and extends a cluster whose --initial-cluster has names while members advertise addresses, or the reverse.
func TestNamesForAddresses(t *testing.T) {
	t.Parallel()
	members := inprocess.NewEtcd(t, 2, func(_ int, c *config.Config) { c.Raft.StrictReconfig = false })
	first, late := members[0], members[1]
	initial := first.Config.Bootstrap.InitialCluster
	first.Config.Bootstrap.InitialCluster = byName(strings.Split(initial, ",")[0])
	first.Start()
	first.Stop()
	first.Start()
	if first.Log.Contains("differs from its address in the member list") {
		t.Errorf("the member takes its name for another address:\n%s", first.Log)
	}
	cl := inprocess.Dial(t, first)
	inprocess.Put(t, cl, "k", "v")

	late.Config.Bootstrap.State = "existing"
	late.StartFails("holdfast ctl member add " + late.Config.Name + " --peer-urls=" + late.Config.Advertise.Peer.String())
	_, err := cl.MemberAdd(inprocess.Context(t), []string{byName(late.Config.Advertise.Peer.String())})
	testkit.Check(t, err)
	late.Config.Bootstrap.InitialCluster = strings.Split(initial, ",")[1]
	late.StartFails("cannot fetch cluster info from peer urls")
	late.Config.Bootstrap.InitialCluster = initial + ",m7=http://127.0.0.1:1"
	late.StartFails("start this member with --initial-cluster=")
	late.Config.Bootstrap.InitialCluster = initial
	late.Start()
	inprocess.WantKey(t, inprocess.Dial(t, late), "k", "v")
}
