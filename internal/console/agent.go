package console

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/console/backend"
	"holdfast.dev/holdfast/internal/console/web"
)

// NewAgent returns the console of the Consul agent with the configuration c. The console can do only
// what api allows the sender of each request to do.
func NewAgent(c *config.Config, api http.Handler) http.Handler {
	base, consul := c.Consul.Console, backend.NewInProcess(api)
	site := web.New(web.Options{
		Base: base, Sections: agentSections(), Needs: needs(), Agent: true, Writable: true, Name: c.Consul.Datacenter,
		Connect: func(r *http.Request) (*backend.Cluster, consulclient.Client, bool) {
			return nil, consul.For(r), true
		},
		Known: hasToken,
		// Behind a proxy, the agent cannot know its address, but another datacenter refuses the command.
		Flags: func(words []string) []string {
			if words[0] != "consul" {
				return nil
			}
			return []string{"-datacenter", c.Consul.Datacenter}
		},
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if to, ok := fromConsulURL(strings.TrimPrefix(r.URL.EscapedPath(), base), c.Consul.Datacenter); ok {
			w.Header().Set("Location", base+to)
			w.WriteHeader(http.StatusFound)
			return
		}
		site.ServeHTTP(w, r)
	})
}

// hasToken reports whether r has a valid ACL token, as opposed to the default or anonymous token.
func hasToken(r *web.Request) bool {
	token := r.Header.Get(consultypes.TokenHeader)
	if token == "" || token == "anonymous" {
		return false
	}
	var self struct{ SecretID string }
	_, err := r.Consul.Get(r.Context(), "/v1/acl/token/self", nil, &self)
	return err == nil && self.SecretID == token
}

// fromConsulURL returns the page for an escaped path of Consul's web UI, such as
// dc1/services/web/instances, so that bookmarks and links in alerts keep working.
func fromConsulURL(path, datacenter string) (to string, ok bool) {
	parts := strings.Split(path, "/")
	for i := range parts {
		parts[i], _ = url.PathUnescape(parts[i]) // the server has parsed the path
	}
	if !strings.EqualFold(parts[0], datacenter) {
		return "", false
	}
	part := func(i int) string {
		if i < len(parts) {
			return parts[i]
		}
		return ""
	}
	rest := strings.Join(parts[min(2, len(parts)):], "/")
	switch key, isKey := strings.CutSuffix(rest, "/edit"); {
	case part(1) == "services" && part(3) == "instances" && part(5) != "":
		return web.URL("services/instance", "node", part(4), "id", part(5)), true
	case part(1) == "services" && part(2) != "":
		return web.URL("services/service", "name", part(2)), true
	case part(1) == "nodes" && part(2) != "":
		return web.URL("nodes/node", "name", part(2)), true
	case part(1) == "kv" && isKey:
		return web.URL("kv/key", "key", key), true
	case part(1) == "kv":
		return web.URL("kv", "prefix", rest), true
	case part(1) == "services", part(1) == "nodes":
		return part(1), true
	case part(1) == "" && !slices.Contains([]string{"services", "nodes", "locks", "kv", "identity"}, parts[0]):
		return "services", true // unless the datacenter has the name of a page
	}
	return "", false
}
