package consulapi

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// RefusePages wraps the handler of a port without authentication. Requests of a web page in a browser are served only if the Host is an IP
// address, localhost or one of names. Otherwise a foreign site could let its own name point to this host (DNS rebinding), and the browser
// would treat its pages and this port as the same origin. Programs may use any name.
func RefusePages(h http.Handler, names ...string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fromPage(r.Header) && !ownHost(r.Host, names) {
			writeText(w, http.StatusForbidden, "Permission denied: a page in a browser asks under the name "+quoteHost(r.Host)+", which is not this host's: use its address or localhost")
			return
		}
		h.ServeHTTP(w, r)
	})
}

// fromPage reports whether the headers of a request look like those of a browser.
func fromPage(h http.Header) bool {
	for name := range h {
		if name == "Origin" || name == "Referer" || strings.HasPrefix(name, "Sec-") {
			return true
		}
	}
	return strings.HasPrefix(h.Get("User-Agent"), "Mozilla/")
}

// ownHost reports whether a Host header can only mean this host.
func ownHost(host string, names []string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.ToLower(strings.TrimSuffix(strings.Trim(host, "[]"), "."))
	if _, err := netip.ParseAddr(host); err == nil || host == "localhost" || strings.HasSuffix(host, ".localhost") {
		return true
	}
	return slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, host) })
}

// quoteHost returns a Host header in a form that is safe in an answer.
func quoteHost(host string) string {
	return strings.Map(func(r rune) rune {
		if r <= ' ' || r > '~' {
			return '?'
		}
		return r
	}, host[:min(len(host), 100)])
}
