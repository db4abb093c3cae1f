package member

import (
	"context"
	"net"

	"holdfast.dev/holdfast/internal/base/config"
)

// PublicEndpoints returns the endpoints for join tokens. A listener on a single address may not be
// reachable under the host's name, so the listen address is also included.
func PublicEndpoints(c *config.Config) []string {
	var out, own []string
	for _, u := range c.Listen.Public {
		out = append(out, net.JoinHostPort(c.Advertise.Host, u.Port()))
		if ip := net.ParseIP(u.Hostname()); ip != nil && !ip.IsUnspecified() && u.Hostname() != c.Advertise.Host {
			own = append(own, u.Host)
		}
	}
	return append(out, own...)
}

// ClientEndpoints returns the client URLs of all members for clients on this host. This member's
// URLs come first. The other URLs keep the client context working while this member is down.
func (m *Member) ClientEndpoints(ctx context.Context) ([]string, error) {
	members, err := m.Members(ctx)
	if err != nil {
		return nil, err
	}
	out := localEndpoints(m.Config)
	for _, x := range members {
		if x.ID != m.MemberID() {
			out = append(out, x.ClientURLs...)
		}
	}
	return out, nil
}

// localEndpoints returns this member's client URLs for clients on this host.
func localEndpoints(c *config.Config) []string {
	var out []string
	for _, u := range c.Listen.Client {
		if ip := net.ParseIP(u.Hostname()); ip != nil && ip.IsUnspecified() {
			out = append(out, "https://"+net.JoinHostPort("127.0.0.1", u.Port()))
		} else if config.Secure(u) {
			out = append(out, u.String())
		}
	}
	return out
}

// ConsulEndpoint returns the URL at which clients reach this member's Consul API, or "" if the
// member does not serve that API.
func ConsulEndpoint(c *config.Config) string {
	if len(c.Listen.Consul) == 0 {
		return ""
	}
	u := c.Listen.Consul[0]
	if ip := net.ParseIP(u.Hostname()); u.Hostname() == "" || ip != nil && ip.IsUnspecified() {
		u.Host = net.JoinHostPort(c.Advertise.Host, u.Port())
	}
	return u.String()
}

// DeriveServer fills in the addresses that `holdfast server` advertises. A host that is in
// cluster.members takes its name and its addresses from its entry.
func DeriveServer(c *config.Config) {
	if c.Mode != config.ModeServer {
		return
	}
	list, _ := c.Cluster.Entries() // an invalid list has no entry for this host
	if e, ok := OwnEntry(context.Background(), c, list); ok {
		UseEntry(c, e, false)
	}
	deriveAddresses(c)
}

// LacksAddress reports whether DeriveServer would fall back to a loopback address, because c names no
// host and this host has no other address.
func LacksAddress(c *config.Config) bool {
	if c.Mode != config.ModeServer || c.Advertise.Host != "" {
		return false
	}
	_, ok := serverHost()
	return !ok
}

func deriveAddresses(c *config.Config) {
	if c.Advertise.Host == "" {
		host, ok := serverHost()
		if !ok {
			host = "127.0.0.1"
		}
		c.Advertise.Host = host
	}
	derive := func(listen config.URLs) (out config.URLs) {
		for _, u := range listen {
			if ip := net.ParseIP(u.Hostname()); ip == nil || ip.IsUnspecified() {
				u.Host = net.JoinHostPort(c.Advertise.Host, u.Port())
			}
			out = append(out, u)
		}
		return out
	}
	if len(c.Advertise.Client) == 0 {
		c.Advertise.Client = derive(c.Listen.Client)
	}
	if len(c.Advertise.Peer) == 0 {
		c.Advertise.Peer = derive(c.Listen.Peer)
	}
}
