// Package egress limits the connections that a member opens on behalf of a client, such as ACME's
// validations and the health checks of subjects. Such a client must neither reach the services that
// trust the member's host, nor learn what a remote host has sent.
package egress

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
)

// ErrBlocked is the error of a connection that Guard has prevented.
var ErrBlocked = errors.New("the address is not allowed")

// Guard returns a net.Dialer's ControlContext that connects only to allowed addresses. The address
// is checked after name resolution, just before the socket connects, which defeats DNS rebinding.
func Guard(allowed func(netip.Addr) bool) func(ctx context.Context, network, address string, c syscall.RawConn) error {
	return func(_ context.Context, _, address string, _ syscall.RawConn) error {
		at, err := netip.ParseAddrPort(address)
		if err != nil {
			return ErrBlocked // An address without a host, such as ":80", is the local host.
		}
		if !allowed(canonical(at.Addr())) {
			return ErrBlocked
		}
		return nil
	}
}

// canonical returns the form of an address that a netip.Prefix can match.
func canonical(a netip.Addr) netip.Addr { return a.Unmap().WithZone("") }

// Reachable reports whether a member may connect to an address on behalf of an untrusted client.
// Private networks are allowed, because a cluster serves hosts on such networks. Loopback and cloud
// metadata addresses are blocked, because the services at these addresses trust any connection from
// the member's host.
func Reachable(to netip.Addr) bool {
	to = canonical(to)
	for _, p := range blockedNetworks() {
		if p.Contains(to) {
			return false
		}
	}
	return to.IsGlobalUnicast()
}

// blockedNetworks returns the networks that are blocked in addition to all addresses that are not
// global unicast (loopback, link-local including 169.254.169.254, and multicast).
func blockedNetworks() []netip.Prefix {
	var out []netip.Prefix
	for _, text := range []string{
		"0.0.0.0/8", "240.0.0.0/4", // this host; reserved
		"100.100.100.200/32", "168.63.129.16/32", "192.0.0.192/32", "fd00:ec2::/32", "fd20:ce::254/128", // cloud metadata services
		"64:ff9b::/96", "64:ff9b:1::/48", "2002::/16", "2001::/32", "::/96", // IPv6 ranges that embed an IPv4 address
	} {
		out = append(out, netip.MustParsePrefix(text))
	}
	return out
}

// Describe describes a network error without including any data that the remote host sent.
func Describe(err error) string {
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		if dns.IsNotFound {
			return "the name is unknown to the member's DNS server"
		}
		return "the member's DNS server is not responding"
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return "the host cannot be reached: " + op.Err.Error()
	}
	return "the host sent an invalid response"
}
