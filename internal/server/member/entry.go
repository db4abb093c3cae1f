package member

import (
	"cmp"
	"context"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/membership"
)

// OwnEntry returns the entry of this host in a member list. That is the entry with the member's
// name, or else the only entry whose host has that name, or else the only entry with an address of
// this host.
func OwnEntry(ctx context.Context, c *config.Config, list []config.ListedMember) (config.ListedMember, bool) {
	local := sync.OnceValue(func() map[config.ListedMember]bool {
		found, _ := membership.Survey(list, func(e config.ListedMember) (bool, error) { return isLocal(ctx, c, e), nil })
		return found
	})
	name := strings.ToLower(c.Name)
	for _, matches := range []func(config.ListedMember) bool{
		func(e config.ListedMember) bool { return e.Name == c.Name },
		func(e config.ListedMember) bool { return e.Host == name },
		func(e config.ListedMember) bool {
			return strings.EqualFold(e.Host, c.Advertise.Host) && listensFor(c, e, nil)
		},
		func(e config.ListedMember) bool {
			return net.ParseIP(e.Host) == nil && strings.HasPrefix(e.Host, name+".") || strings.HasPrefix(name, e.Name+".")
		},
		func(e config.ListedMember) bool { return local()[e] },
	} {
		if found := slices.DeleteFunc(slices.Clone(list), func(e config.ListedMember) bool { return !matches(e) }); len(found) == 1 {
			return found[0], true
		}
	}
	return config.ListedMember{}, false
}

// isLocal reports whether e resolves to an address of this member's public port.
func isLocal(ctx context.Context, c *config.Config, e config.ListedMember) bool {
	ctx, cancel := context.WithTimeout(ctx, wait.AllowLookup("https://"+e.Address(), 3*time.Second))
	defer cancel()
	ips, _ := net.DefaultResolver.LookupIP(ctx, "ip", e.Host) // after an error, nothing matches
	addresses, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(ips, func(ip net.IP) bool {
		return listensFor(c, e, ip) && (ip.IsLoopback() || hasAddress(addresses, ip))
	})
}

// listensFor reports whether a public listener has the port of e and, unless ip is nil, covers ip.
func listensFor(c *config.Config, e config.ListedMember, ip net.IP) bool {
	return slices.ContainsFunc(c.Listen.Public, func(u url.URL) bool {
		bound := net.ParseIP(u.Hostname())
		return u.Port() == e.Port && (ip == nil || bound == nil || bound.IsUnspecified() || bound.Equal(ip))
	})
}

// UseEntry is like DeriveServer for a host with a known entry. If keepHost is set, clients continue
// to use the address that the member would have without the list.
func UseEntry(c *config.Config, e config.ListedMember, keepHost bool) {
	if c.Name = e.Name; !keepHost {
		c.Advertise.Host = cmp.Or(c.Advertise.Host, e.Host)
	}
	if len(c.Advertise.Peer) == 0 && len(c.Listen.Peer) > 0 {
		c.Advertise.Peer = config.URLs{{Scheme: "https", Host: net.JoinHostPort(e.Host, c.Listen.Peer[0].Port())}}
	}
	deriveAddresses(c)
}
