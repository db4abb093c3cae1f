package discovery

import (
	"net/http"
	"strings"
)

// Console describes the console of an agent. The zero value disables the console.
type Console struct {
	// Path begins and ends with a slash.
	Path string
	// New returns the handler for Path. The console reads and writes only through api.
	New func(api http.Handler) http.Handler
}

// mount serves the console at its path and passes other requests to next. As in Consul, the root
// path redirects to the console.
func (c Console) mount(next, api http.Handler) http.Handler {
	if c.Path == "" {
		return next
	}
	console := c.New(api)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch at := r.URL.EscapedPath(); {
		case strings.HasPrefix(at, c.Path):
			console.ServeHTTP(w, r)
		case at == "/" || at+"/" == c.Path:
			w.Header().Set("Location", c.Path)
			w.WriteHeader(http.StatusMovedPermanently)
		default:
			next.ServeHTTP(w, r)
		}
	})
}
