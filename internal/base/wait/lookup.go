package wait

import (
	"net/url"
	"strings"
	"time"
)

// lookupTimeout covers a handshake after the 5 seconds for which a resolver, by default, waits for
// a name server before it asks the next one.
const lookupTimeout = 8 * time.Second

// AllowLookup returns the timeout for connecting to a URL or to HOST:PORT. It extends d for a host
// name, because every attempt would otherwise fail while the first name server is down.
func AllowLookup(address string, d time.Duration) time.Duration {
	if !strings.Contains(address, "://") {
		address = "https://" + address
	}
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || !isName(u.Hostname()) {
		return d
	}
	return max(d, lookupTimeout)
}

// AllowLookups is like AllowLookup for a timeout that applies to several addresses.
func AllowLookups(addresses []string, d time.Duration) time.Duration {
	for _, address := range addresses {
		d = AllowLookup(address, d)
	}
	return d
}
