package consulcmd

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// catalogProbe is a path that every agent serves, and also the client port of a member.
const catalogProbe = "/v1/catalog/datacenters"

var (
	errNeedsAgent = cmdutil.WithHint(errors.New("the members' client port does not serve this command"),
		"add -http-addr HOST:PORT with the address of one member's Consul listener (--listen-consul)")
	errNoListener = cmdutil.WithHint(errors.New("the member has no Consul listener"),
		"start every member with `holdfast server --listen-consul URL`; for members of an earlier release, also add -http-addr")
)

// addContextFlag defines -context, which sets the context of t.
func addContextFlag(set *flag.FlagSet, t *cmdutil.Target) {
	set.Func("context", "connect with the client context `NAME`, or \"current\", and ignore the CONSUL_* variables", func(name string) error {
		if name == "" { // an unset shell variable must not select a cluster
			return errors.New("the name is empty")
		}
		c, err := cmdutil.CurrentContext(name)
		if err != nil && name == "current" {
			c, err = cmdutil.CurrentContext("")
		}
		t.Context = c.Name
		return err
	})
}

// given reports whether the command line has the named flag.
func (c *consulClient) given(name string) (found bool) {
	if c.flags != nil {
		c.flags.Visit(func(f *flag.Flag) { found = found || f.Name == name })
	}
	return found
}

// viaMembers reports whether requests go to the endpoints of a client context instead of an agent.
func (c *consulClient) viaMembers() bool { return c.given("context") && !c.given("http-addr") }

// openContext prepares a connection with the client context. Only -http-addr can change the address,
// and the context's CA must verify that server before it sees the context's certificate.
func (c *consulClient) openContext() error {
	for _, name := range []string{"ca-file", "ca-path", "client-cert", "client-key", "tls-server-name", "token", "token-file"} {
		if c.given(name) {
			return fmt.Errorf("-%s cannot be combined with -context, which provides the credentials", name)
		}
	}
	if c.viaMembers() {
		_, err := c.target.Client()
		return err
	}
	host := strings.TrimPrefix(c.Address, "https://")
	if host == "" || strings.Contains(host, "://") {
		return errors.New("with -context, -http-addr must be HOST:PORT or an https URL")
	}
	c.Address = "https://" + host
	c.target.Endpoints = c.Address
	own, err := c.target.Resolve()
	if err != nil {
		return err
	}
	c.CAFile, c.CertFile, c.KeyFile, c.ServerName, c.SkipVerify = own.CAFile, own.CertFile, own.KeyFile, "", false
	return c.Open(func(err error) error {
		return cmdutil.WithHint(fmt.Errorf("querying the agent: %w", err), "-http-addr must be the Consul listener (--listen-consul) of a member of the context's cluster")
	})
}

// sendToMembers sends a request to the first member of the client context that responds.
func (c *consulClient) sendToMembers(ctx context.Context, r consulclient.Request) (consulclient.Response, error) {
	members, err := c.target.Client()
	if err != nil {
		return consulclient.Response{}, err
	}
	r.Query = c.Query(r.Query)
	raw := adminclient.RawRequest{Method: r.Method, Target: admintypes.ConsulPrefix + strings.TrimPrefix(r.Target(), "/v1/"), Body: r.Body}
	if r.Query.Has("index") {
		wait, _ := time.ParseDuration(r.Query.Get("wait"))
		raw.Wait = cmp.Or(wait, 5*time.Minute) * 17 / 16 // Consul's default and its jitter
	}
	got, err := members.Do(ctx, raw)
	if clean, ok := strings.CutPrefix(got.Header.Get("Location"), "/v1/"); ok && got.Status == http.StatusTemporaryRedirect {
		raw.Target = admintypes.ConsulPrefix + clean // Consul's API redirects a//b to a/b
		got, err = members.Do(ctx, raw)
	}
	unknown := got.Status == http.StatusNotFound || got.Status == http.StatusUnsupportedMediaType
	switch {
	case !unknown || got.Header.Get("X-Consul-Default-ACL-Policy") != "": // Consul's API always sets it
		return consulclient.Response(got), err
	case r.Path == catalogProbe:
		return consulclient.Response{}, errNoListener
	}
	_, err = c.sendToMembers(ctx, consulclient.Request{Method: http.MethodGet, Path: catalogProbe})
	return consulclient.Response{}, cmp.Or(err, errNeedsAgent)
}
