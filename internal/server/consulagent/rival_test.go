package consulagent_test

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestForcedAfterRemoval: a server that was removed while it was down is forced where it reaches no
// other server. The running cluster has newer data, and keeps it when the two meet.
func TestForcedAfterRemoval(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s := formed(t, 3)
	kept, stale := s.runs[:2], s.runs[2]
	stale.Stop()
	address := stale.Config.Consul.RPC
	testkit.Until(t, "the server is removed", func() bool {
		s.try(kept[0], "DELETE", "operator/raft/peer?address="+address, "")
		peers := s.try(kept[0], "GET", "status/peers", "")
		return strings.HasPrefix(peers, "[") && !strings.Contains(peers, address)
	})

	s.put(kept[0], "b")
	s.form("b", kept...)
	s.stop(kept...)

	stale.Config.Bootstrap.ForceNewCluster = true
	stale.Launch()
	s.put(stale, "c")
	stale.Stop()
	s.start(kept...)
	s.put(kept[0], "d")
	s.form("d", kept...)
	stale.Launch()
	testkit.Until(t, "the conflict is reported, or the forced server gives way", func() bool {
		if stale.Log.Contains("was removed from its cluster") {
			kept = s.runs
			return true
		}
		return kept[0].Log.Contains("servers from another cluster") && kept[1].Log.Contains("servers from another cluster")
	})

	s.form("b", kept...)
}

// TestPeersFileWithoutData: a listed server without data waits for the recovered cluster, although
// its configuration lets it bootstrap.
func TestPeersFileWithoutData(t *testing.T) {
	t.Parallel()
	s := newServers(t, 1)
	r := s.runs[0]
	r.Config.Consul.Expect = 3
	r.Launch()
	r.Stop()
	writePeers(t, r)
	r.Config.Consul.Expect, r.Config.Consul.Bootstrap = 0, true
	for range 2 { // the second start has no file
		r.Launch()
		r.AwaitLog("will not bootstrap a new cluster")
		r.Stop()
	}
}
