package inprocess

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"net/http"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Outbound returns the certificate of the member's client context.
func (m *Member) Outbound() authn.Outbound {
	m.T.Helper()
	f, err := contexts.Load(m.Env.UserConfigDir)
	testkit.Check(m.T, err)
	c, err := f.Get("")
	testkit.Check(m.T, err)
	return authn.Outbound{CertFile: c.CertFile, KeyFile: c.KeyFile, CAFile: c.CAFile}
}

// ClientTLS returns the TLS configuration from the client context that the member has written.
func (m *Member) ClientTLS() *tls.Config {
	m.T.Helper()
	conf, err := authn.OutboundConfig(m.Outbound(), authn.Env{Now: m.Env.Now, Rand: rand.Reader})
	testkit.Check(m.T, err)
	return conf
}

// TLSWith returns a client's TLS configuration that presents pair.
func (m *Member) TLSWith(pair authn.Pair) *tls.Config {
	conf := m.ClientTLS()
	own := tls.Certificate{PrivateKey: pair.Key}
	for _, c := range pair.Chain {
		own.Certificate = append(own.Certificate, c.Raw)
	}
	conf.Certificates = []tls.Certificate{own}
	return conf
}

// IssueTLS issues a certificate, and returns a client's TLS configuration that presents it.
func (m *Member) IssueTLS(r certs.Request) (*tls.Config, policy.Certificate) {
	m.T.Helper()
	pair, err := m.Issue(Context(m.T), r)
	testkit.Check(m.T, err)
	return m.TLSWith(pair), certs.Name(pair.Chain[0], pair.Chain[1])
}

// Client returns an etcd client: an admin for `holdfast server`, and without TLS otherwise.
func (m *Member) Client() *clientv3.Client {
	if m.Config.Mode == config.ModeEtcd {
		return Dial(m.T, m)
	}
	return Connect(m.T, clientv3.Config{Endpoints: m.Config.Listen.Client.Strings(), TLS: m.ClientTLS()})
}

// Dial connects to the members without TLS.
func Dial(t testing.TB, members ...*Member) *clientv3.Client {
	t.Helper()
	var endpoints []string
	for _, m := range members {
		endpoints = append(endpoints, m.Config.Advertise.Client.Strings()...)
	}
	return Connect(t, clientv3.Config{Endpoints: endpoints})
}

// Connect returns an etcd client that is closed when t finishes.
func Connect(t testing.TB, c clientv3.Config) *clientv3.Client {
	t.Helper()
	c.DialTimeout, c.Logger = 10*time.Second, zap.NewNop()
	cl, err := clientv3.New(c)
	testkit.Check(t, err)
	t.Cleanup(func() { cl.Close() })
	return cl
}

// Context returns a context with a timeout for one request.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx
}

// Put writes a key. It retries during an election, because tests write right after they stop or
// revoke a leader.
func Put(t testing.TB, cl *clientv3.Client, key, value string) {
	t.Helper()
	ctx := Context(t)
	_, err := cl.Put(ctx, key, value)
	for ctx.Err() == nil && (errors.Is(err, rpctypes.ErrTimeoutDueToLeaderFail) || errors.Is(err, rpctypes.ErrNoLeader)) {
		_, err = cl.Put(ctx, key, value)
	}
	testkit.Check(t, err)
}

// WantKey requires that key has value.
func WantKey(t testing.TB, cl *clientv3.Client, key, value string) {
	t.Helper()
	resp, err := cl.Get(Context(t), key)
	testkit.Check(t, err)
	if len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != value {
		t.Fatalf("%s: got %v, want %q", key, resp.Kvs, value)
	}
}

// ConsulRequest sends a request to the Consul API of `holdfast server`, and requires success.
func (m *Member) ConsulRequest(method, path, body string) {
	m.T.Helper()
	if status, text := m.Request(m.ClientTLS(), method, m.Config.Listen.Consul[0].String()+path, body); status != http.StatusOK {
		m.T.Fatalf("%s: %d %s", path, status, text)
	}
}

// Scrape reads the metrics of a member.
func (m *Member) Scrape() map[string]*dto.MetricFamily {
	m.T.Helper()
	req, err := http.NewRequestWithContext(Context(m.T), http.MethodGet, m.Config.Advertise.Client[0].String()+"/metrics", nil)
	testkit.Check(m.T, err)
	resp, err := http.DefaultClient.Do(req)
	testkit.Check(m.T, err)
	defer resp.Body.Close()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(resp.Body)
	testkit.Check(m.T, err)
	return families
}
