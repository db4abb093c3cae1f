package memberagent

import (
	"net/http"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// clientPortEndpoints lists the parts of Consul's HTTP API that the client port serves. They need
// the same permissions as on the Consul port. Endpoints of the local agent are not included.
var clientPortEndpoints = []string{"kv", "txn", "session", "catalog", "health", "holdfast"}

// WithConsul serves Consul's HTTP API under admintypes.ConsulPrefix. It avoids http.ServeMux, which
// would clean paths that may contain KV keys.
func (d *Agent) WithConsul(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rest, ok := strings.CutPrefix(r.URL.EscapedPath(), admintypes.ConsulPrefix)
		endpoint, _, _ := strings.Cut(rest, "/")
		if !ok || !d.configured() || !slices.Contains(clientPortEndpoints, endpoint) {
			next.ServeHTTP(w, r)
			return
		}

		// A client would take a 404 to mean that discovery is disabled, and would not try again.
		server := d.opened.Load()
		if server == nil {
			http.Error(w, "service discovery is starting or stopping on this member", http.StatusServiceUnavailable)
			return
		}

		r = r.Clone(r.Context())
		r.URL.Path, r.URL.RawPath = "/v1/"+strings.TrimPrefix(r.URL.Path, admintypes.ConsulPrefix), "/v1/"+rest
		server.API().ServeHTTP(w, r)
	})
}
