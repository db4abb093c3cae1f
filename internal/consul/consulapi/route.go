package consulapi

import (
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/usage"
)

// handler handles one request. If it returns an error, serve writes the error response.
type handler func(*call) error

// anyMethod matches every HTTP method in the route table.
const anyMethod = "*"

// endpoint is a path and its handlers, by method.
type endpoint struct {
	path    string // ends in "/" if a name follows
	methods []string
	by      map[string]handler
}

// on registers the handler for a method and path. The Allow header lists methods in registration
// order.
func (a *API) on(method, at string, h handler) {
	e := a.exact[at]
	if e == nil {
		e = &endpoint{path: at, by: map[string]handler{}}
		a.exact[at] = e
		if strings.HasSuffix(at, "/") {
			a.prefixes = append(a.prefixes, e)
			slices.SortStableFunc(a.prefixes, func(x, y *endpoint) int { return len(y.path) - len(x.path) })
		}
	}
	e.methods = append(e.methods, method)
	e.by[method] = h
}

// find returns the endpoint for an escaped path, and the remainder of the path, which is still
// escaped.
func (a *API) find(at string) (e *endpoint, name string) {
	if e := a.exact[at]; e != nil {
		return e, ""
	}
	for _, e := range a.prefixes {
		if name, ok := strings.CutPrefix(at, e.path); ok {
			return e, name
		}
	}
	return nil, ""
}

// cleaned returns an escaped path without double slashes and dot elements. It keeps a trailing
// slash. Percent-encoded characters are part of a name and stay unchanged.
func cleaned(at string) string {
	if strings.HasPrefix(at, "/") && !strings.Contains(at, "//") && !strings.Contains(at, "/.") {
		return at
	}
	clean := path.Clean("/" + at)
	if strings.HasSuffix(at, "/") && clean != "/" {
		clean += "/"
	}
	return clean
}

// redirect answers a request with the clean form of its path. A client repeats the request there,
// so a write is refused if it would reach another object: app// must not delete app/.
func redirect(w http.ResponseWriter, r *http.Request, clean string) {
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions
	if at := r.URL.EscapedPath(); !reads && withCleanBase(at) != clean {
		text := `Invalid URL path: a write must not contain "//" or an element "." or "..". Check for an empty variable`
		if strings.HasPrefix(withCleanBase(at), kvPath) {
			text = "Invalid key: " + consultypes.ErrUncleanKey.Error()
		}
		writeText(w, http.StatusBadRequest, text)
		return
	}

	if clean == "/v1/kv" {
		clean = kvPath
	}
	if r.URL.RawQuery != "" {
		clean += "?" + r.URL.RawQuery
	}
	w.Header().Set("Location", clean)
	w.WriteHeader(http.StatusTemporaryRedirect)
}

// withCleanBase removes the repeated slashes around "v1". They come from a base address that ends in
// a slash, and are part of no name.
func withCleanBase(at string) string {
	rest, ok := strings.CutPrefix(strings.TrimLeft(at, "/"), "v1/")
	if !ok {
		return at
	}
	return "/v1/" + strings.TrimLeft(rest, "/")
}

func (a *API) serve(w http.ResponseWriter, r *http.Request) {
	c, h := &call{api: a}, w.Header()
	var conn *usage.Conn
	if a.o.Caller != nil {
		conn = usage.ConnOf(a.o.Caller(r.Context()).Connection)
	}
	w, r = c.counted.Wrap(w, r, conn)
	c.w, c.r = w, r
	defer c.count()
	c.setHeader("X-Content-Type-Options", "nosniff")
	if a.o.Tokens.Mode() == policy.ACLDeny {
		c.setHeader("X-Consul-Default-Acl-Policy", "deny")
	} else if a.o.DefaultPolicy != "" {
		c.setHeader("X-Consul-Default-Acl-Policy", a.o.DefaultPolicy)
	}
	at := r.URL.EscapedPath()
	if clean := cleaned(at); clean != at || at == "/v1/kv" {
		redirect(w, r, clean)
		return
	}
	if at == "/" { // landing page for load balancers and browsers
		writeText(w, http.StatusOK, "Consul Agent: served by Holdfast. The HTTP API is at /v1/. To enable the web UI, set ui_config.enabled")
		return
	}
	e, escaped := a.find(at)
	name, err := url.PathUnescape(escaped)
	if e == nil || err != nil {
		writeText(w, http.StatusNotFound, "Invalid URL path: not a recognized HTTP API endpoint")
		return
	}
	do := e.by[r.Method]
	if do == nil {
		do = e.by[anyMethod]
	}
	if do == nil {
		h.Set("Allow", "OPTIONS,"+strings.Join(e.methods, ","))
		if r.Method != http.MethodOptions {
			writeText(w, http.StatusMethodNotAllowed, "method "+r.Method+" not allowed")
		}
		return
	}
	if a.o.Metrics != nil {
		defer a.o.Metrics.HTTP(r.Method, e.path, time.Now())
	}
	c.endpoint, c.name = e.path, name
	if a.o.Tracer != nil {
		ctx, end := a.o.Tracer.Begin(r.Context(), r.Method+" "+e.path, r.Header.Get)
		c.r = r.WithContext(ctx)
		defer func() { end(err) }()
	}
	err = c.open()
	if err == nil {
		err = c.run(do)
	}
	if err != nil {
		c.failed = r.Context().Err() == nil
		c.fail(err)
	}
}

// count counts a finished request, and logs it if it was slow. The status code alone does not show
// an error, because a missing key or an unhealthy service also has a code above 400.
func (c *call) count() {
	unrouted := c.endpoint == "" && c.counted.Status() >= http.StatusBadRequest
	c.counted.End(c.r.Method != http.MethodGet, c.failed || unrouted)
	c.counted.LogIfSlow(c.api.o.Log, c.api.o.WarnAfter, c.endpoint)
}

// run calls a handler, and ends any turn that it has not ended before it wrote its response.
func (c *call) run(do handler) error {
	defer func() { c.work.End() }()
	return do(c)
}
