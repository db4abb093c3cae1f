package node_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// send makes a request on a new connection: a POST if it has a body.
func send(ctx context.Context, conf *tls.Config, url, body string) (*http.Response, error) {
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	return (&http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}, Timeout: time.Minute}).Do(req)
}

// probeOf is a request, and a part of its answer.
type probeOf struct {
	as              *tls.Config
	url, body, want string
}

// answers waits until the answer has want.
func (p probeOf) answers(t *testing.T, want string) {
	t.Helper()
	testkit.Eventually(t, p.url+" answers", func() error {
		resp, err := send(t.Context(), p.as, p.url, p.body)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body) // a truncated body may still contain want
		if got := resp.Status + " " + string(text); !strings.Contains(got, want) {
			return fmt.Errorf("got %s, want %q", got, want)
		}
		return nil
	})
}

// TestStaleTrust: a member without a leader stops answering certificates where that is asked for, also after a restart, but never those of
// admins, nor health checks.
func TestStaleTrust(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	m, other := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	base, consul := m.Config.Listen.Client[0].String(), "https://"+inprocess.Address(t)
	m.Config.TLS.StaleTrust, m.Config.Listen.Consul = userfile.Duration(3*time.Second), config.MustURLs(consul)
	m.Start()
	cl := m.Client()
	inprocess.Put(t, cl, "k", "v")
	_, err := cl.UserAdd(inprocess.Context(t), "root", "password")
	testkit.Check(t, err)
	_, err = cl.UserGrantRole(inprocess.Context(t), "root", "root")
	testkit.Check(t, err)
	_, err = cl.AuthEnable(inprocess.Context(t))
	testkit.Check(t, err)
	user, _ := m.IssueTLS(certs.Request{Profile: certs.ClientProfile, CommonName: "root"})
	agent, _ := m.IssueTLS(certs.Request{Profile: certs.AgentProfile, CommonName: "a"})
	kms, _ := m.IssueTLS(certs.Request{Profile: certs.KMSProfile, CommonName: "k"})
	other.Config.Join = m.JoinToken()
	other.Start()

	const read, value = `{"key":"aw==","serializable":true}`, `"dg=="`
	refused := []probeOf{
		{user, base + "/v3/kv/range", read, value},
		{user, base + "/v3/kv/txn", `{"success":[{"request_range":` + read + `}]}`, value},
		{kms, base + "/holdfast/v1/kms/status", "", "200 OK"},
		{agent, consul + "/v1/catalog/nodes?stale", "", "200 OK"},
		{agent, consul + "/v1/agent/self", "", "200 OK"},
	}
	for _, p := range refused {
		p.answers(t, p.want)
	}
	var watch *http.Response
	testkit.Until(t, "a watch begins", func() bool {
		watch, err = send(t.Context(), user, base+"/v3/watch", `{"create_request":{"key":"aw=="}}`)
		return err == nil
	})
	defer watch.Body.Close()

	other.Stop()
	if _, err := io.Copy(io.Discard, watch.Body); os.IsTimeout(err) {
		t.Fatalf("the watch goes on: %v", err)
	}
	for _, p := range refused[:3] {
		p.answers(t, "no leader")
	}
	for _, p := range refused[3:] {
		p.answers(t, "No cluster leader")
	}
	for _, p := range []probeOf{
		{m.ClientTLS(), base + "/v3/kv/range", read, value},
		{m.ClientTLS(), base + "/holdfast/v1/status", "", "--stale-trust"},
		{user, base + "/livez", "", "200 OK"},
		{user, base + "/metrics", "", "etcd_server_has_leader 0"},
		{agent, consul + "/v1/status/peers", "", "200 OK"},
	} {
		p.answers(t, p.want)
	}

	m.Stop()
	m.Config.TLS.StaleTrust = 0
	m.Launch()
	refused[0].answers(t, value)
	m.Stop()
	m.Config.TLS.StaleTrust = userfile.Duration(time.Hour)
	m.Launch()
	refused[0].answers(t, "no leader")
	other.Start()
	for _, p := range refused {
		p.answers(t, p.want)
	}
}
