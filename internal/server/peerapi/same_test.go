package peerapi

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
)

func TestPeerURLComparison(t *testing.T) {
	t.Parallel()
	const a, b = "http://127.0.0.1:1", "http://127.0.0.1:2"
	c := config.Etcd()
	c.Advertise.Peer = must(config.ParseURLs(a + "," + b))
	for list, want := range map[string]bool{
		a:                                   false,
		a + "," + b + ",http://127.0.0.1:3": false,
		a + ",https://127.0.0.1:2":          false,
		a + ",http://127.0.0.2:2":           false,
		b + "," + a:                         true,
		a + ",http://localhost:2":           true,
	} {
		if got := SameAddresses(t.Context(), strings.Split(list, ","), c.Advertise.Peer); got != want {
			t.Errorf("SameAddresses(%s) = %v, want %v", list, got, want)
		}
		if err := CheckAdvertised(t.Context(), c, config.Peer{URLs: must(config.ParseURLs(list))}); (err == nil) != want {
			t.Errorf("CheckAdvertised(%s) = %v, want success=%v", list, err, want)
		}
	}
}
