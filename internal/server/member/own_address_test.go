package member

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"holdfast.dev/holdfast/internal/base/config"
)

func TestAnAdvertisedNameBecomesAnAddressThatOthersCanReach(t *testing.T) {
	own := []net.Addr{&net.IPNet{IP: net.ParseIP("10.0.0.2")}, &net.IPNet{IP: net.ParseIP("fd00::2")}}
	for _, tc := range []struct{ name, listen, records, want string }{
		{"db1", "0.0.0.0", "127.0.1.1", "10.0.0.1"},
		{"db1", "[::]", "::1 127.0.1.1", "10.0.0.1"},
		{"db1", "10.0.0.2", "127.0.1.1", "10.0.0.2"},
		{"db1", "127.0.1.1", "127.0.1.1", "127.0.1.1"},
		{"db1", "0.0.0.0", "127.0.1.1 10.0.0.9", "10.0.0.9"},
		{"db1", "0.0.0.0", "10.0.0.9 10.0.0.2", "10.0.0.2"},
		{"db1", "0.0.0.0", "10.0.0.9 fd00::2", "fd00::2"},
		{"localhost", "0.0.0.0", "127.0.0.1", "127.0.0.1"},
	} {
		var c config.Config
		c.Advertise.Host, c.Listen.Peer = tc.name, config.MustURLs("https://"+tc.listen+":2380")
		var found []net.IP
		for record := range strings.FieldsSeq(tc.records) {
			found = append(found, net.ParseIP(record))
		}
		if got := chooseAddress(&c, found, own, func() (string, bool) { return "10.0.0.1", true }); got != tc.want {
			t.Errorf("%+v: got %s", tc, got)
		}
	}
}

func TestAMemberWaitsForItsName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c config.Config
		c.Advertise.Host = "db1"
		failures := 0
		got, err := AwaitAddress(t.Context(), &c, func(context.Context, string, string) ([]net.IP, error) {
			if failures < 3 {
				return nil, errors.New("no such host")
			}
			return []net.IP{net.ParseIP("10.0.0.1")}, nil
		}, func(error) { failures++ })
		if got != "10.0.0.1" || err != nil || failures != 3 {
			t.Errorf("got %q, %v after %d failures, want 10.0.0.1 after 3", got, err, failures)
		}
		missing := errors.New("no such host")
		never := func(context.Context, string, string) ([]net.IP, error) { return nil, missing }
		if _, err := AwaitAddress(t.Context(), &c, never, func(error) {}); !errors.Is(err, missing) {
			t.Errorf("got %v for a name that never appears, want the lookup's error", err)
		}
	})
}

func TestTheDefaultHostFallsBackToIPv6(t *testing.T) {
	for want, routes := range map[string]map[string]string{
		"10.0.0.1": {beyondIPv4: "10.0.0.1", beyondIPv6: "fd00::1"},
		"fd00::1":  {beyondIPv6: "fd00::1"},
		"":         {beyondIPv6: "fe80::1"},
	} {
		got, ok := defaultHost(func(to string) (string, bool) { return routes[to], routes[to] != "" })
		if got != want || ok != (want != "") {
			t.Errorf("%v: got %q, %v, want %q", routes, got, ok, want)
		}
	}
}
