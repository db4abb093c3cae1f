package node_test

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
)

// byName writes a URL with the name of the loopback address.
func byName(u string) string { return strings.Replace(u, "127.0.0.1", "localhost", 1) }

// TestNamesForAddresses creates and extends a cluster whose --initial-cluster has names while members advertise addresses, or the reverse.
func TestNamesForAddresses(t *testing.T) {
	t.Parallel()
	members := etcdCluster(t, 2, func(_ int, c *config.Config) { c.Raft.StrictReconfig = false })
	first, late := members[0], members[1]
	initial := first.config.Bootstrap.InitialCluster
	first.config.Bootstrap.InitialCluster = byName(strings.Split(initial, ",")[0])
	first.start()
	first.stop()
	first.start()
	if strings.Contains(first.log.String(), "differs from its address in the member list") {
		t.Errorf("the member takes its name for another address:\n%s", first.log)
	}
	cl := dial(t, first)
	put(t, cl, "k", "v")

	late.config.Bootstrap.State = "existing"
	late.refuses("holdfast ctl member add " + late.config.Name + " --peer-urls=" + late.config.Advertise.Peer.String())
	_, err := cl.MemberAdd(timeout(t), []string{byName(late.config.Advertise.Peer.String())})
	check(t, err)
	late.config.Bootstrap.InitialCluster = strings.Split(initial, ",")[1]
	late.refuses("cannot fetch cluster info from peer urls")
	late.config.Bootstrap.InitialCluster = initial + ",m7=http://127.0.0.1:1"
	late.refuses("start this member with --initial-cluster=")
	late.config.Bootstrap.InitialCluster = initial
	late.start()
	wantKey(t, dial(t, late), "k", "v")
}
