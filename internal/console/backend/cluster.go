package backend

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/base/fault"
)

// Resolver returns the current endpoints and a client for them. If all is set, the endpoints include
// every member, even if the user normally reaches only the member on this host.
type Resolver func(all bool) (endpoints []string, c *adminclient.Client, err error)

// Cluster calls the admin API, the etcd API and the Consul API of a cluster with the credentials of
// a client context. It follows changes of the context. A Cluster is safe for concurrent use.
type Cluster struct {
	resolve Resolver
	etcd    etcdConnection
	consul  remoteConsul

	mu       sync.Mutex
	own, all route
}

// route is the latest result of a Resolver.
type route struct {
	endpoints []string
	client    *adminclient.Client
}

// NewCluster returns a Cluster. It does not connect.
func NewCluster(resolve Resolver) *Cluster {
	c := &Cluster{resolve: resolve}
	c.etcd.cluster, c.consul.cluster = c, c
	return c
}

// client returns the client of r. It keeps the client while the endpoints are unchanged, because
// the client remembers which member responds.
func (c *Cluster) client(r *route, all bool) (*adminclient.Client, error) {
	endpoints, client, err := c.resolve(all)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil && r.client == nil {
		return nil, classify(err)
	}
	if err == nil && !slices.Equal(endpoints, r.endpoints) {
		r.endpoints, r.client = endpoints, client
	}
	return r.client, nil
}

// With calls f with the client for the admin API, and converts its error to a fault.
func (c *Cluster) With(f func(*adminclient.Client) error) error {
	client, err := c.client(&c.own, false)
	if err != nil {
		return err
	}
	return c.blame(classify(f(client)))
}

// If the console's only endpoint is silent, the rest of the cluster may still be working.
var (
	ErrLocalMemberSilent = fault.New(fault.Unavailable, "the member on this host is not responding")
	ErrEndpointSilent    = fault.New(fault.Unavailable, "the console's only endpoint is not responding")
)

// blame attributes a missing response to the member, if the console depends on a single member.
func (c *Cluster) blame(err error) error {
	if err == nil || fault.From(err).Kind != fault.Unavailable {
		return err
	}
	if !errors.As(err, new(net.Error)) && !errors.Is(err, io.EOF) {
		return err // The member has responded that the cluster is unavailable.
	}

	c.mu.Lock()
	endpoints := c.own.endpoints
	c.mu.Unlock()

	hint := cmp.Or(fault.From(err).Hint, "check that the member is running, or connect the console to another member")
	switch {
	case !slices.ContainsFunc(endpoints, func(e string) bool { return !strings.HasPrefix(e, "unix://") }):
		return fault.Advise(err, ErrLocalMemberSilent.WithHint("%s", hint))
	case len(endpoints) == 1:
		return fault.Advise(err, ErrEndpointSilent.WithHint("%s", hint))
	}
	return err
}

// WithAll is like With, for calls that query every member.
func (c *Cluster) WithAll(f func(*adminclient.Client) error) error {
	client, err := c.client(&c.all, true)
	if err != nil {
		return err
	}
	return classify(f(client))
}

// Send implements api.Caller.
func (c *Cluster) Send(ctx context.Context, q api.Request) error {
	return c.With(func(client *adminclient.Client) error { return client.Send(ctx, q) })
}

// Get returns the body of a path outside the admin API, such as /metrics, and the endpoint that
// served it.
func (c *Cluster) Get(ctx context.Context, target string) (body []byte, endpoint string, err error) {
	err = c.With(func(client *adminclient.Client) error {
		got, err := client.Do(ctx, adminclient.RawRequest{Method: http.MethodGet, Target: target})
		body, endpoint = got.Body, client.Endpoint()
		switch {
		case err != nil || got.Status == http.StatusOK:
			return err
		case got.Status == http.StatusNotFound:
			return admintypes.ErrNoRoute
		}
		return statusError(got)
	})
	return body, endpoint, err
}

// Consul returns the client for the Consul API.
func (c *Cluster) Consul() consulclient.Client { return consulClient(c.consul.send) }

// IsAgent reports whether the latest response of the Consul API came from a Consul agent.
func (c *Cluster) IsAgent() bool { return c.consul.agent.Load() }

// Close closes the connection to the etcd API.
func (c *Cluster) Close() error { return c.etcd.close() }

// ErrNotServed means that the member does not have the route that a page needs.
var ErrNotServed = fault.New(fault.Unsupported, "this server does not provide this information").
	WithHint("the server is a Consul agent, runs in a mode without this feature, or runs an earlier release")

// classify converts an error of adminclient to a fault. Errors without a kind come from the network
// or from reading the credentials, and may be temporary.
func classify(err error) error {
	var f *fault.Error
	switch {
	case err == nil, errors.Is(err, context.Canceled):
		return err
	case errors.Is(err, admintypes.ErrNoRoute), errors.Is(err, admintypes.ErrClientAgent):
		return ErrNotServed
	case errors.Is(err, fault.ErrUserEmpty):
		return errNoUser
	case errors.As(err, &f):
		return err
	}
	return fault.Advise(err, fault.New(fault.Unavailable, "the cluster is not responding"))
}

var errNoUser = fault.New(fault.Denied, "the cluster requires authentication").
	WithHint("start the console with `holdfast ui --user NAME`, and put the password in ETCDCTL_PASSWORD")
