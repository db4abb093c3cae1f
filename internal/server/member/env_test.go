package member

import (
	"net"
	"testing"
)

// TestFirstHost: for a host without a default route, an address that others can reach is chosen.
func TestFirstHost(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		addresses []string
		want      string
	}{
		{nil, ""},
		{[]string{"127.0.0.1/8", "::1/128", "fe80::1/64"}, ""},
		{[]string{"127.0.0.1/8", "fe80::1/64", "fd00::5/64", "10.9.0.1/24", "10.9.0.2/24"}, "10.9.0.1"},
		{[]string{"::1/128", "fd00::5/64"}, "fd00::5"},
	} {
		var addresses []net.Addr
		for _, text := range test.addresses {
			ip, n, err := net.ParseCIDR(text)
			if err != nil {
				t.Fatal(err)
			}
			addresses = append(addresses, &net.IPNet{IP: ip, Mask: n.Mask})
		}
		if got, ok := firstHost(addresses); got != test.want || ok != (test.want != "") {
			t.Errorf("%v: %q, %v, want %q", test.addresses, got, ok, test.want)
		}
	}
}
