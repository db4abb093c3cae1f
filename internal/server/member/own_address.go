package member

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/wait"
)

// An advertised name that does not resolve is looked up again. The attempts are limited, because a
// member that waited forever would look healthy without serving discovery.
const (
	lookupEvery   = 2 * time.Second
	lookupRetries = 15
)

// AwaitAddress returns the IP address that stands for the advertised host in gossip and DNS. It
// reports each failed lookup and retries, because a name can appear after its host has started.
func AwaitAddress(ctx context.Context, c *config.Config, lookup func(ctx context.Context, network, host string) ([]net.IP, error), failed func(error)) (string, error) {
	if net.ParseIP(c.Advertise.Host) != nil {
		return c.Advertise.Host, nil
	}
	failures := 0
	for range wait.NowAndEvery(ctx, lookupEvery) {
		found, err := lookup(ctx, "ip", c.Advertise.Host)
		if len(found) > 0 {
			own, _ := net.InterfaceAddrs() // after an error, no record is preferred
			return chooseAddress(c, found, own, serverHost), nil
		}
		if failures++; failures > lookupRetries {
			return "", fmt.Errorf("--advertise-host %s: %w", c.Advertise.Host, err)
		}
		if ctx.Err() == nil {
			failed(err)
		}
	}
	return "", ctx.Err()
}

// chooseAddress selects one of the addresses found for the advertised name, preferring this host's
// own. Debian and cloud-init map a host's name to 127.0.1.1 on that host alone, so a loopback
// address is replaced with the address of the peer listener.
func chooseAddress(c *config.Config, found []net.IP, own []net.Addr, fallback func() (string, bool)) string {
	usable := slices.DeleteFunc(slices.Clone(found), func(ip net.IP) bool { return ip.IsLoopback() })
	if len(usable) > 0 {
		at := slices.IndexFunc(usable, func(ip net.IP) bool { return ip.IsGlobalUnicast() && hasAddress(own, ip) })
		return usable[max(at, 0)].String()
	}
	if strings.HasSuffix("."+strings.ToLower(c.Advertise.Host), ".localhost") {
		return found[0].String()
	}
	for _, u := range c.Listen.Peer {
		switch bound := net.ParseIP(u.Hostname()); {
		case bound.IsGlobalUnicast():
			return bound.String()
		case bound.IsUnspecified():
			if host, ok := fallback(); ok {
				return host
			}
		}
	}
	return found[0].String()
}

func hasAddress(addresses []net.Addr, ip net.IP) bool {
	return slices.ContainsFunc(addresses, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(ip)
	})
}
