package authn

import (
	"context"
	"crypto/x509"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	lookupTimeout  = 8 * time.Second  // a resolver waits 5 seconds for a dead name server
	reverseTimeout = time.Second      // many networks never answer a reverse lookup
	lookupHitTTL   = time.Minute      // cache TTL for an address that matched
	lookupMissTTL  = 10 * time.Second // cache TTL for a mismatch or a failed lookup
	maxLookups     = 1024
)

// addressChecker checks that a peer's address matches a name in its certificate, as etcd does. A
// certificate without names passes. IP addresses are compared directly. DNS names are first
// compared with the reverse lookup of the address, and then resolved.
type addressChecker struct {
	resolver Resolver
	now      func() time.Time

	mu    sync.Mutex
	cache map[string]lookup
}

type lookup struct {
	until time.Time
	err   error
}

// check returns nil if a peer at remote may use the certificate leaf.
func (a *addressChecker) check(ctx context.Context, leaf *x509.Certificate, remote net.Addr) error {
	if len(leaf.IPAddresses) == 0 && len(leaf.DNSNames) == 0 {
		return nil
	}
	tcp, ok := remote.(*net.TCPAddr)
	if !ok {
		return nil // a unix socket has no address to compare
	}
	host := tcp.IP.String()
	if len(leaf.IPAddresses) > 0 {
		err := leaf.VerifyHostname(host)
		if err == nil {
			return nil
		}
		if len(leaf.DNSNames) == 0 {
			return &refusal{err: err, reason: "the certificate is not valid for the peer's source address", cert: leaf}
		}
	}
	key := host + " " + strings.Join(leaf.DNSNames, " ")
	now := a.now()
	a.mu.Lock()
	k, found := a.cache[key]
	a.mu.Unlock()
	if !found || !now.Before(k.until) {
		k = lookup{until: now.Add(lookupHitTTL), err: a.resolve(ctx, host, leaf.DNSNames)}
		if k.err != nil {
			k.until = now.Add(lookupMissTTL)
		}
		a.store(key, k, now)
	}
	if k.err != nil {
		return &refusal{err: k.err, reason: "none of the certificate's host names resolves to the peer's source address", cert: leaf}
	}
	return nil
}

// store caches k. If the cache is full, store evicts expired entries. If the cache is still full,
// store clears the cache.
func (a *addressChecker) store(key string, k lookup, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.cache == nil {
		a.cache = map[string]lookup{}
	}
	if len(a.cache) >= maxLookups {
		maps.DeleteFunc(a.cache, func(_ string, v lookup) bool { return !now.Before(v.until) })
		if len(a.cache) >= maxLookups {
			clear(a.cache)
		}
	}
	a.cache[key] = k
}

func (a *addressChecker) resolve(ctx context.Context, host string, names []string) error {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	brief, stop := context.WithTimeout(ctx, reverseTimeout)
	defer stop()
	reverse, lastErr := a.resolver.LookupAddr(brief, host)
	for _, r := range reverse {
		r = strings.TrimSuffix(r, ".")
		for _, n := range names {
			if r == n || strings.HasPrefix(n, "*.") && strings.HasSuffix(r, n[1:]) {
				return nil
			}
		}
	}
	for _, n := range names {
		if strings.HasPrefix(n, "*.") {
			continue
		}
		found, err := a.resolver.LookupHost(ctx, n)
		if err != nil {
			lastErr = err
			continue
		}
		if slices.Contains(found, host) {
			return nil
		}
	}
	if lastErr != nil {
		return fmt.Errorf("tls: %q does not match any of DNSNames %q (%w)", host, names, lastErr)
	}
	return fmt.Errorf("tls: %q does not match any of DNSNames %q", host, names)
}
