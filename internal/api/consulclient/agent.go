package consulclient

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
)

// Agent is an HTTP connection to an agent. It is safe for concurrent use after Open.
type Agent struct {
	Address         string // HOST:PORT, or a URL with the scheme http, https or unix
	TLS, SkipVerify bool   // TLS applies to every Address except a Unix socket

	CAFile, CertFile, KeyFile, ServerName string

	// These fields apply to every request.
	Token, Datacenter, Namespace, Partition string
	Stale                                   bool

	client  *http.Client
	explain func(error) error
}

// Open loads the TLS files and turns Address into a URL. It does not connect. The error of a request
// that gets no response is passed through explain.
func (a *Agent) Open(explain func(error) error) error {
	a.Address = cmp.Or(a.Address, "127.0.0.1:8500")
	if scheme, rest, ok := strings.Cut(a.Address, "://"); ok && a.TLS && strings.EqualFold(scheme, "http") {
		a.Address = "https://" + rest // Like Consul's client, never fall back to plaintext.
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: wait.Dial}
	if path, ok := strings.CutPrefix(a.Address, "unix://"); ok {
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", path)
		}
		a.Address = "http://unix"
	}
	if !strings.Contains(a.Address, "://") {
		scheme := "http://"
		if a.TLS {
			scheme = "https://"
		}
		a.Address = scheme + a.Address
	}
	if strings.HasPrefix(a.Address, "https://") {
		config, err := authn.OutboundConfig(authn.Outbound{CAFile: a.CAFile, CertFile: a.CertFile, KeyFile: a.KeyFile, SkipVerify: a.SkipVerify}, authn.Env{Now: time.Now})
		if err != nil {
			return err
		}
		config.ServerName = a.ServerName
		transport.TLSClientConfig = config
	}
	a.client, a.explain = &http.Client{Transport: transport, CheckRedirect: keepTLS}, explain
	return nil
}

// Query returns a copy of query with the parameters that apply to every request.
func (a *Agent) Query(query url.Values) url.Values {
	all := url.Values{}
	maps.Copy(all, query)
	for name, value := range map[string]string{"dc": a.Datacenter, "ns": a.Namespace, "partition": a.Partition} {
		if value != "" {
			all.Set(name, value)
		}
	}
	if a.Stale {
		all.Set("stale", "")
	}
	return all
}

func (a *Agent) request(ctx context.Context, method, path string, query url.Values, body io.Reader) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, method, a.Address+Request{Path: path, Query: a.Query(query)}.Target(), body)
	if err != nil {
		return nil, err
	}
	if a.Token != "" {
		r.Header.Set("Authorization", "Bearer "+a.Token) // unlike X-Consul-Token, this header is dropped on a redirect to another host
	}
	answer, err := a.client.Do(r)
	if err != nil {
		return nil, a.explain(err)
	}
	return answer, nil
}

// Send is a Client.
func (a *Agent) Send(ctx context.Context, q Request) (Response, error) {
	r, err := a.request(ctx, q.Method, q.Path, q.Query, bytes.NewReader(q.Body))
	if err != nil {
		return Response{}, err
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	return Response{r.StatusCode, r.Header, body}, err
}

// Stream sends a request whose body or response may be large. The caller must close the response
// body.
func (a *Agent) Stream(ctx context.Context, method, path string, body io.Reader) (*http.Response, error) {
	answer, err := a.request(ctx, method, path, nil, body)
	if err != nil {
		return nil, err
	}
	if answer.StatusCode != http.StatusOK {
		defer answer.Body.Close()
		text, err := io.ReadAll(io.LimitReader(answer.Body, 64<<10))
		return nil, errors.Join(&StatusError{Code: answer.StatusCode, Text: string(text)}, err)
	}
	return answer, nil
}
