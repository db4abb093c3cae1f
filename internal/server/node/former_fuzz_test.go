package node

import (
	"strings"
	"testing"
)

func FuzzSuccessorName(f *testing.F) {
	f.Add("https://a:2379", uint64(1))
	f.Add("https://a:2379,https://[::1]:2379", uint64(1<<63))
	f.Add("x (cluster zz)", uint64(0))
	f.Fuzz(func(t *testing.T, at string, cluster uint64) {
		if got := new(RemoteCluster).Successor(at); got.Cluster != 0 && len(got.Endpoints) == 0 {
			t.Errorf("%q has a cluster without an address", at)
		}
		got := new(RemoteCluster).Successor(successorName(at, cluster))
		if !strings.Contains(at, " (cluster") && (got.Cluster != cluster || strings.Join(got.Endpoints, ",") != at) {
			t.Errorf("%q, %x: got %+v", at, cluster, got)
		}
	})
}
