package peerapi

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
)

func TestSameAddressIgnoresSpelling(t *testing.T) {
	t.Parallel()
	for pair, want := range map[[2]string]bool{
		{"[FD00:0::2]:1", "[fd00::2]:1"}:   true,
		{"[fd00::2]:1", "[fd00::3]:1"}:     false,
		{"[fd00:0::2]:1", "[fd00::2]:2"}:   false,
		{"DB1.invalid:1", "db1.invalid:1"}: true,
	} {
		if got := SameAddress(t.Context(), pair[0], pair[1]); got != want {
			t.Errorf("SameAddress(%q) = %v, want %v", pair, got, want)
		}
	}
}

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
