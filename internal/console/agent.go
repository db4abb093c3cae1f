package console

import (
	"net/http"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/console/backend"
	"holdfast.dev/holdfast/internal/console/web"
)

// NewAgent returns the console of the Consul agent with the configuration c. The console can do only
// what api allows the sender of each request to do.
func NewAgent(c *config.Config, api http.Handler) http.Handler {
	base := c.Consul.Console
	site := web.New(web.Options{
		Base: base, Sections: agentSections(), Agent: true, Writable: true, Name: c.Consul.Datacenter,
		Connect: func(r *http.Request) (*backend.Cluster, backend.Consul, bool) {
			return nil, backend.InProcess(api, r), true
		},
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if to, ok := fromConsulURL(strings.TrimPrefix(r.URL.Path, base), c.Consul.Datacenter); ok {
			w.Header().Set("Location", base+to)
			w.WriteHeader(http.StatusFound)
			return
		}
		site.ServeHTTP(w, r)
	})
}

// fromConsulURL returns the page for a path of Consul's web UI, such as dc1/services/web/instances,
// so that bookmarks and links in alerts keep working.
func fromConsulURL(path, datacenter string) (to string, ok bool) {
	first, rest, _ := strings.Cut(path, "/")
	if !strings.EqualFold(first, datacenter) {
		return "", false
	}
	page, rest, _ := strings.Cut(rest, "/")
	name, _, _ := strings.Cut(rest, "/")
	switch key, isKey := strings.CutSuffix(rest, "/edit"); {
	case page == "services" && name != "":
		return web.URL("services/service", "name", name), true
	case page == "nodes" && name != "":
		return web.URL("nodes/node", "name", name), true
	case page == "kv" && isKey:
		return web.URL("kv/key", "key", key), true
	case page == "kv":
		return web.URL("kv", "prefix", rest), true
	case page == "services", page == "nodes":
		return page, true
	}
	return "", false
}
