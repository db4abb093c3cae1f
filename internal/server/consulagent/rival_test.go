package consulagent_test

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestForcedAfterRemoval: a server that was removed while it was down is forced where it reaches no
// other server. The running cluster has newer data, and keeps it when the two meet.
func TestForcedAfterRemoval(t *testing.T) {
	t.Parallel()
	s := formed(t, 3)
	kept, stale := s.runs[:2], s.runs[2]
	s.stop(false, stale)
	address := stale.c.Consul.RPC
	testkit.Until(t, "the server is removed", func() bool {
		s.try(kept[0], "DELETE", "operator/raft/peer?address="+address, "")
		peers := s.try(kept[0], "GET", "status/peers", "")
		return strings.HasPrefix(peers, "[") && !strings.Contains(peers, address)
	})

	s.put(kept[0], "b")
	s.form("b", kept...)
	s.stop(false, kept...)

	stale.c.Bootstrap.ForceNewCluster = true
	s.start(stale)
	s.put(stale, "c")
	s.stop(false, stale)
	s.start(kept...)
	s.put(kept[0], "d")
	s.form("d", kept...)
	s.start(stale)
	testkit.Until(t, "the conflict is reported, or the forced server gives way", func() bool {
		if strings.Contains(stale.m.log.String(), "was removed from its cluster") {
			kept = s.runs
			return true
		}
		return strings.Contains(kept[0].m.log.String(), "servers from another cluster") && strings.Contains(kept[1].m.log.String(), "servers from another cluster")
	})

	s.form("b", kept...)
}

// TestPeersFileWithoutData: a listed server without data waits for the recovered cluster, although
// its configuration lets it bootstrap.
func TestPeersFileWithoutData(t *testing.T) {
	t.Parallel()
	s := newServers(t, 1)
	r := s.runs[0]
	r.c.Consul.Expect = 3
	s.start(r)
	s.stop(false, r)
	writePeers(t, r)
	r.c.Consul.Expect, r.c.Consul.Bootstrap = 0, true
	for range 2 { // the second start has no file
		s.start(r)
		r.m.logs("will not bootstrap a new cluster")
		s.stop(false, r)
	}
}
