package wait

import (
	"net/netip"
	"net/url"
	"time"
)

// lookupTimeout covers a handshake after the 5 seconds for which a resolver, by default, waits for
// a name server before it asks the next one.
const lookupTimeout = 8 * time.Second

// AllowLookup returns the timeout for connecting to a URL. It extends d if the URL has a host name,
// because every attempt would otherwise fail while the first name server is down.
func AllowLookup(rawURL string, d time.Duration) time.Duration {
	u, err := url.Parse(rawURL)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" {
		return d
	}
	if _, err := netip.ParseAddr(u.Hostname()); err == nil {
		return d
	}
	return max(d, lookupTimeout)
}
