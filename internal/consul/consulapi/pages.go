package consulapi

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// RefusePages protects the handler of an unauthenticated port against DNS rebinding. Requests from
// a browser are served only if the Host header is an IP address, localhost or one of names.
// Otherwise a malicious site could point its own name at this host, and the browser would treat the
// site and this port as the same origin. Non-browser clients may use any host name.
func RefusePages(h http.Handler, names ...string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fromBrowser(r.Header) && !ownHost(r.Host, names) {
			writeText(w, http.StatusForbidden, "Permission denied: a browser request used the host name "+quoteHost(r.Host)+", which does not belong to this host: use the host's IP address or localhost, or start the agent with -ui-url. "+
				"A reverse proxy must pass on the browser's Host header (in nginx: proxy_set_header Host $http_host)")
			return
		}
		h.ServeHTTP(w, r)
	})
}

// fromBrowser reports whether the request headers appear to come from a browser. Node.js sends
// Sec-Fetch-Mode, which a browser never sends without Sec-Fetch-Site. PowerShell calls itself
// Mozilla, but omits Accept-Language.
func fromBrowser(h http.Header) bool {
	for name := range h {
		if name == "Origin" || name == "Referer" || strings.HasPrefix(name, "Sec-") && name != "Sec-Fetch-Mode" {
			return true
		}
	}
	product := h.Get("User-Agent")
	powerShell := strings.Contains(product, "PowerShell/") && h["Accept-Language"] == nil
	return strings.HasPrefix(product, "Mozilla/") && !powerShell
}

// ownHost reports whether a Host header can refer only to this host.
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

// quoteHost sanitizes a Host header for use in a response.
func quoteHost(host string) string {
	return strings.Map(func(r rune) rune {
		if r <= ' ' || r > '~' {
			return '?'
		}
		return r
	}, host[:min(len(host), 100)])
}
