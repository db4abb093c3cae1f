package services

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/console/web"
)

// visibility describes why a page may lack objects that exist.
type visibility struct {
	// Filtered reports that the cluster omitted results because of the user's permissions.
	Filtered bool
	// Anonymous reports that the user has not logged in to an agent whose default policy is deny.
	// The agent does not tell the anonymous token whether it omitted results.
	Anonymous bool
	// DefaultDeny reports that the user sees only what a rule allows.
	DefaultDeny bool
	// RemoteAgent reports that `holdfast ui` is connected to a Consul agent.
	RemoteAgent bool
}

// reader makes the reads for one view.
type reader struct {
	*web.Request
	callers *web.Callers
	began   time.Time
	seen    visibility
	refused bool // a call was denied, which is an audit event
}

// section holds what the views of one console share.
type section struct{ callers web.Callers }

// withReader returns a handler that calls page with a reader, and a context for its calls.
func (s *section) withReader(page func(context.Context, *reader) (web.View, error)) web.Handler {
	return func(r *web.Request) (web.View, error) {
		ctx, cancel := r.Brief()
		defer cancel()
		return page(ctx, &reader{Request: r, callers: &s.callers, began: time.Now()})
	}
}

// holders has the callers that hold leases or sessions, by ID. It is nil if the user may not see them.
type holders map[string]*web.Caller

// Shown reports whether the page has a place for the holders.
func (h holders) Shown() bool { return h != nil }

// holdersOf returns the holders of the objects, whose IDs id returns.
func holdersOf[T any](ctx context.Context, r *reader, objects []T, id func(T) string) holders {
	var ids []string
	for _, o := range objects {
		ids = append(ids, id(o))
	}
	return r.callers.Holders(ctx, r.Request, ids)
}

// get reads a path of the Consul API, and reports whether it exists.
func (r *reader) get(ctx context.Context, path string, query url.Values, into any) (found bool, err error) {
	m, err := r.Consul.Get(ctx, "/v1/"+path, query, into)
	if err != nil {
		f := fault.From(err)
		r.refused = r.refused || f.Kind == fault.Denied
		if f.Kind == fault.Denied && strings.HasPrefix(f.Reason, "ACL not found") {
			err = r.unknownToken()
		}
		return false, err
	}
	r.seen.Filtered = r.seen.Filtered || m.Filtered()
	r.seen.DefaultDeny = m.Header.Get("X-Consul-Default-ACL-Policy") == "deny"
	r.seen.RemoteAgent = r.Cluster != nil && r.Cluster.IsAgent()
	hasToken := consultypes.TokenOf(r.Header) != ""
	r.seen.Anonymous = r.Cluster == nil && r.seen.DefaultDeny && !hasToken
	return m.Found(), nil
}

func (r *reader) unknownToken() error {
	f := fault.New(fault.Unauthenticated, "the ACL token does not exist, or has expired")
	if r.Cluster != nil {
		return f.WithHint("start the console with a valid token in CONSUL_HTTP_TOKEN")
	}
	return f
}

// missing returns the error for an object that a read did not return. The Consul API responds in
// the same way if the object exists but the user may not read it.
func (r *reader) missing(kind, name, hint string) error {
	switch {
	case r.seen.Anonymous:
		return fault.New(fault.Denied, fmt.Sprintf("the %s %q does not exist, or is not visible without a token", kind, name))
	case r.seen.Filtered:
		return fault.New(fault.Denied, fmt.Sprintf("you may not read the %s %q", kind, name))
	}
	return web.NotFound(fmt.Sprintf("the %s %q does not exist", kind, name), hint)
}

// Limits of the delay between two refreshes.
const (
	minRefresh     = 2 * time.Second
	maxRefresh     = 20 * time.Second
	refusedRefresh = time.Minute // keeps a page with a denied part from flooding the audit log
)

// live returns a view that is refreshed. The delay is ten times the duration of the reads, so that
// an open page of a large catalog puts little load on the cluster.
func (r *reader) live(template, title string, data any) web.View {
	delay := min(max(10*time.Since(r.began), minRefresh), maxRefresh)
	if r.refused {
		delay = refusedRefresh
	}
	return web.View{Template: template, Title: title, Data: data, Refresh: delay}
}

// absent returns the note for a part that the user may not read or that the server does not have.
// It returns any other error unchanged, so that the page reports an outage and tries again.
func absent(err error) (*web.Problem, error) {
	if p := web.ProblemOf(err); p != nil && (p.State == "denied" || p.State == "unsupported") {
		return p, nil
	}
	return nil, err
}

// required returns a parameter that names the subject of a page.
func required(r *web.Request, name string) (string, error) {
	if value := r.Form.Get(name); value != "" {
		return value, nil
	}
	return "", web.Invalid("the address lacks the parameter "+name, "choose a page from the navigation")
}

// curl returns a command for an endpoint that `holdfast consul` has no command for. It uses the same
// environment variables as `holdfast consul`.
func curl(r *web.Request, method, path string) string {
	secure := r.TLS != nil
	if r.Cluster != nil {
		_ = r.Cluster.With(func(c *adminclient.Client) error { // the page's own calls report errors
			secure = strings.HasPrefix(c.Endpoint(), "https:")
			return nil
		})
	}
	words := []string{"curl"}
	if method != "" {
		words = append(words, "-X", method)
	}
	if secure {
		words = append(words, `--cacert "$CONSUL_CACERT"`)
	}
	if secure && r.Cluster != nil {
		words = append(words, `--cert "$CONSUL_CLIENT_CERT" --key "$CONSUL_CLIENT_KEY"`)
	} else {
		words = append(words, `-H "X-Consul-Token: $CONSUL_HTTP_TOKEN"`)
	}
	return strings.Join(append(words, `"$CONSUL_HTTP_ADDR"`+shell.Quote("/v1/"+path)), " ")
}
