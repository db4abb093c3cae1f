package peerapi

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
)

// This file compares peer URLs as etcd does, treating a host name and its address as equal. Names
// are resolved only if the URLs differ as strings.

// CheckAdvertised checks that this member's URLs in --initial-cluster match its advertised URLs.
func CheckAdvertised(ctx context.Context, c *config.Config, own config.Peer) error {
	for _, u := range own.URLs {
		if !listed(ctx, c.Advertise.Peer, u) {
			return fmt.Errorf("--initial-cluster has %s but missing from --initial-advertise-peer-urls=%s", own.Name+"="+u.String(), c.Advertise.Peer.String())
		}
	}
	for _, u := range c.Advertise.Peer {
		if !listed(ctx, own.URLs, u) {
			return fmt.Errorf("--initial-advertise-peer-urls has %s but missing from --initial-cluster=%s", u.String(), c.Bootstrap.InitialCluster)
		}
	}
	return nil
}

// SameAddresses reports whether a member's URLs in the member list resolve to the same addresses as
// urls.
func SameAddresses(ctx context.Context, members []string, urls config.URLs) bool {
	known, err := config.ParseURLs(strings.Join(members, ","))
	within := func(a, b config.URLs) bool {
		return !slices.ContainsFunc(a, func(u url.URL) bool { return !listed(ctx, b, u) })
	}
	return err == nil && within(known, urls) && within(urls, known)
}

// listed reports whether one of the URLs resolves to the same address as u.
func listed(ctx context.Context, urls config.URLs, u url.URL) bool {
	return slices.Contains(urls.Strings(), u.String()) ||
		slices.ContainsFunc(urls, func(o url.URL) bool {
			return o.Scheme == u.Scheme && o.Path == u.Path && SameAddress(ctx, o.Host, u.Host)
		})
}

// SameAddress reports whether two HOST:PORT strings resolve to the same address.
func SameAddress(ctx context.Context, a, b string) bool {
	if strings.EqualFold(a, b) {
		return true
	}
	resolve := func(s string) []string {
		host, port, err := net.SplitHostPort(s)
		if err != nil {
			return nil
		}
		found, err := net.DefaultResolver.LookupIPAddr(ctx, host) // also normalizes an IPv6 address
		if err != nil {
			return nil
		}
		addrs := make([]string, len(found))
		for i, ip := range found {
			addrs[i] = net.JoinHostPort(ip.String(), port)
		}
		return addrs
	}
	other := resolve(b)
	return slices.ContainsFunc(resolve(a), func(x string) bool { return slices.Contains(other, x) })
}

// SameURLs reports whether two lists have the same URLs, in any order.
func SameURLs(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}
