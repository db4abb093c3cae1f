package discovery

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
)

// withRules applies the settings of http_config to Consul's HTTP API.
func withRules(next http.Handler, rules config.HTTPRules) http.Handler {
	if len(rules.Headers) == 0 && len(rules.Blocked) == 0 && len(rules.WritesFrom) == 0 {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name, value := range rules.Headers {
			w.Header().Set(name, value)
		}
		reads := r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions
		switch {
		case isBlocked(rules.Blocked, r.URL.EscapedPath()), isBlocked(rules.Blocked, r.URL.Path): // the API decodes names
			http.Error(w, "this endpoint is blocked on this agent (http_config.block_endpoints)", http.StatusForbidden)
		case !reads && len(rules.WritesFrom) > 0 && !fromOneOf(rules.WritesFrom, r.RemoteAddr):
			http.Error(w, "writes are not allowed from this address (http_config.allow_write_http_from)", http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// isBlocked reports whether a path has one of the blocked prefixes. Holdfast's summaries are blocked
// together with the endpoints whose data they contain, because a configuration that was written for
// Consul does not name them.
func isBlocked(prefixes []string, at string) bool {
	switch {
	case slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(at, prefix) }):
		return true
	case at == "/v1/holdfast/services":
		return isBlocked(prefixes, "/v1/catalog/services") || isBlocked(prefixes, "/v1/health/state/any")
	case at == "/v1/holdfast/locks":
		return isBlocked(prefixes, "/v1/kv/")
	case at == api.CollectDiagnostics.Path:
		return isBlocked(prefixes, "/v1/agent/self") || isBlocked(prefixes, "/v1/agent/metrics")
	case strings.HasPrefix(at, admintypes.AdminPrefix+"undo/"), at == api.MeasurePrefix.Path, at == api.ListQuotas.Path: // the path has no key, so any blocked key counts
		return isBlocked(prefixes, "/v1/kv/") || slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(prefix, "/v1/kv/") })
	}
	return false
}

// fromOneOf reports whether a caller's address is in one of the networks. Callers on a unix socket
// are treated as loopback.
func fromOneOf(networks []netip.Prefix, remote string) bool {
	ip := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	if at, err := netip.ParseAddrPort(remote); err == nil {
		ip = at.Addr().Unmap().WithZone("")
	}
	return slices.ContainsFunc(networks, func(n netip.Prefix) bool { return n.Contains(ip) })
}
