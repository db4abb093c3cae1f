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
	"holdfast.dev/holdfast/internal/security/certs"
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
	last := ""
	defer func() {
		if t.Failed() {
			t.Log("the last answer:", last)
		}
	}()
	eventually(t, p.url+" answers "+want, func() bool {
		resp, err := send(t.Context(), p.as, p.url, p.body)
		if err != nil {
			last = err.Error()
			return false
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body) // what has come is judged
		last = resp.Status + " " + string(text)
		return strings.Contains(last, want)
	})
}

// TestStaleTrust: a member without a leader stops answering certificates where that is asked for, also after a restart, but never those of
// admins, nor health checks.
func TestStaleTrust(t *testing.T) {
	t.Parallel()
	m, other := server(t, "one"), server(t, "two")
	base, consul := m.config.Listen.Client[0].String(), fmt.Sprintf("https://127.0.0.1:%d", testkit.FreePort(t))
	m.config.TLS.StaleTrust, m.config.Listen.Consul = 3*time.Second, config.MustURLs(consul)
	m.start()
	cl := m.client()
	put(t, cl, "k", "v")
	_, err := cl.UserAdd(timeout(t), "root", "password")
	check(t, err)
	_, err = cl.UserGrantRole(timeout(t), "root", "root")
	check(t, err)
	_, err = cl.AuthEnable(timeout(t))
	check(t, err)
	user, _ := m.as(certs.Request{Profile: certs.ClientProfile, CommonName: "root"})
	agent, _ := m.as(certs.Request{Profile: certs.AgentProfile, CommonName: "a"})
	kms, _ := m.as(certs.Request{Profile: certs.KMSProfile, CommonName: "k"})
	other.config.Join = m.token()
	other.start()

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
	eventually(t, "a watch begins", func() bool {
		watch, err = send(t.Context(), user, base+"/v3/watch", `{"create_request":{"key":"aw=="}}`)
		return err == nil
	})
	defer watch.Body.Close()

	other.stop()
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
		{m.clientTLS(), base + "/v3/kv/range", read, value},
		{m.clientTLS(), base + "/holdfast/v1/status", "", "--stale-trust"},
		{user, base + "/livez", "", "200 OK"},
		{user, base + "/metrics", "", "etcd_server_has_leader 0"},
		{agent, consul + "/v1/status/peers", "", "200 OK"},
	} {
		p.answers(t, p.want)
	}

	m.stop()
	m.config.TLS.StaleTrust = 0
	m.launch()
	refused[0].answers(t, value)
	m.stop()
	m.config.TLS.StaleTrust = time.Hour
	m.launch()
	refused[0].answers(t, "no leader")
	other.start()
	for _, p := range refused {
		p.answers(t, p.want)
	}
}
