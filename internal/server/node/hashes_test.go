package node_test

import (
	"net/http"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestHashes: only an admin can read the checksums of every space, and unknown parameters are refused.
func TestHashes(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	inprocess.Put(t, m.Client(), "k", "v")
	var h admintypes.HashesAnswer
	testkit.Until(t, "no background write overlaps the hash", func() bool {
		if h = inprocess.Call(t, m, api.Hashes, nil); len(h.Spaces) != 5 {
			t.Fatalf("got %+v, want five key spaces", h)
		}
		return h.Applied != 0
	})
	for i, name := range []string{"etcd", "consul-kv", "catalog", "ca", "system"} {
		if h.Spaces[i].Space != name || (name == "etcd" || name == "ca") && h.Spaces[i].Hash == "00000000" {
			t.Errorf("space %d: %+v", i, h.Spaces[i])
		}
	}
	for path, want := range map[string]int{"hashes?ca=1": 200, "hashes?ca=999999": 400, "hashes?ca=x": 400, "hashes?ca=0": 400, "hashes?consul=1": 400} {
		if code, _ := m.AdminAnswer(http.MethodGet, path, ""); code != want {
			t.Errorf("%s: %d, want %d", path, code, want)
		}
	}
	other := inprocess.NewEtcd(t, 1)[0]
	other.Start()
	resp, err := http.Get(other.Config.Listen.Client[0].String() + "/holdfast/v1/hashes")
	testkit.Check(t, err)
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK { // "auth off = all" there, as for etcd's own hash
		t.Errorf("holdfast etcd: %s", resp.Status)
	}
}
