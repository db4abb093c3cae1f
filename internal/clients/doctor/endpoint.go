package doctor

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/security/authn"
)

// Endpoints lists the servers to probe and the credentials to use.
type Endpoints struct {
	URLs                      []string
	CAFile, CertFile, KeyFile string
}

const (
	answerTime  = 10 * time.Second
	answerSize  = 32 << 20
	secretsPage = 20
	maxSecrets  = 1000
)

// endpoints probes each endpoint as an unauthenticated client. For etcd, it also checks how
// Kubernetes Secrets are stored.
func (x *audit) endpoints(ctx context.Context) {
	for _, text := range x.o.Endpoints.URLs {
		a := addressOf(text)
		if a.scheme == "tcp" || a.scheme == "" {
			a.scheme = "http"
			if a.port == "2376" {
				a.scheme = "https"
			}
		}
		if a.scheme != "http" && a.scheme != "https" || a.host == "" {
			x.addUnevaluated(notRead, location{file: a.String()}, "expected http://HOST:PORT or https://HOST:PORT")
			continue
		}
		e := &endpoint{x: x, address: a, at: location{file: a.String()}}
		x.report.LookedAt = append(x.report.LookedAt, a.String())
		e.probeUnauthenticated(ctx)
		if x.report.System == "kubernetes" || x.report.System == "etcd" {
			e.secrets(ctx)
		}
	}
}

// endpoint is a server to probe.
type endpoint struct {
	x       *audit
	address address
	at      location
}

// client returns an HTTP client that contacts only this server. It does not use proxies or follow
// redirects.
func (e *endpoint) client(o authn.Outbound, shown func(certificates [][]byte)) (*http.Client, error) {
	config, err := authn.OutboundConfig(o, authn.Env{Now: func() time.Time { return e.x.o.Now }})
	if err != nil {
		return nil, err
	}
	config.VerifyPeerCertificate = func(raw [][]byte, _ [][]*x509.Certificate) error {
		shown(raw)
		return nil
	}
	return &http.Client{
		Timeout:       answerTime,
		Transport:     &http.Transport{TLSClientConfig: config, DialContext: e.x.dial, DisableKeepAlives: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, nil
}

// call sends one request and returns the response status and body.
func (e *endpoint) call(ctx context.Context, c *http.Client, method, path string, body []byte) (status int, data []byte, err error) {
	r, err := http.NewRequestWithContext(ctx, method, e.address.String()+path, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	answer, err := c.Do(r)
	if err != nil {
		return 0, nil, err
	}
	defer answer.Body.Close()
	data, err = io.ReadAll(io.LimitReader(answer.Body, answerSize))
	return answer.StatusCode, data, err
}

// probeUnauthenticated checks how the server responds to a client without a certificate or token.
func (e *endpoint) probeUnauthenticated(ctx context.Context) {
	probes := map[string]struct{ path, sign, plain, tls string }{ // sign is a substring that identifies the system's responses
		"etcd":       {"/version", "etcdserver", "etcd-client-plaintext", "etcd-client-no-auth"},
		"kubernetes": {"/version", "etcdserver", "etcd-client-plaintext", "etcd-client-no-auth"},
		"consul":     {"/v1/agent/self", `"Datacenter"`, "consul-api-plaintext", "consul-api-no-auth"},
		"docker":     {"/version", "ApiVersion", "docker-open", "docker-no-auth"},
	}
	probe, ok := probes[e.x.report.System]
	if !ok {
		e.x.addUnevaluated(notRead, e.at, "to check a running Holdfast member, use `holdfast status`")
		return
	}
	c, err := e.client(authn.Outbound{SkipVerify: true}, func(raw [][]byte) {
		if len(raw) > 0 {
			e.x.certificates(e.at.file, raw[0], forServer)
		}
	})
	if err != nil {
		e.x.addUnevaluated(notRead, e.at, err.Error())
		return
	}
	status, data, err := e.call(ctx, c, http.MethodGet, probe.path, nil)
	switch {
	case err != nil && e.address.scheme == "https" && strings.Contains(err.Error(), "remote error: tls: "):
		return // the server requires a client certificate
	case err != nil:
		e.x.addUnevaluated(notRead, e.at, "no response: "+err.Error())
	case status == http.StatusForbidden && bytes.Contains(data, []byte("Permission denied")): // denied by Consul ACLs
		if e.address.scheme == "http" && !e.address.local() {
			e.x.add(probe.plain, e.at, "the server responds in plaintext, so tokens can be intercepted", severity(Medium))
		}
	case status != http.StatusOK || !bytes.Contains(data, []byte(probe.sign)):
		e.x.addUnevaluated(notRead, e.at, fmt.Sprintf("unexpected response with status %d from %s; this may be a different kind of server", status, probe.path))
	case e.address.scheme == "https":
		e.x.add(probe.tls, e.at, "the server accepts clients without a certificate")
	case e.address.local() && probe.plain == "docker-open":
		e.x.add("docker-local-port", e.at, "the engine accepts requests from any local user")
	case !e.address.local():
		e.x.add(probe.plain, e.at, "the server accepts unauthenticated plaintext requests")
	}
}

// secrets counts the Kubernetes Secrets that etcd stores in plaintext. It inspects only the
// beginning of each value.
func (e *endpoint) secrets(ctx context.Context) {
	o := e.x.o.Endpoints
	c, err := e.client(authn.Outbound{CertFile: o.CertFile, KeyFile: o.KeyFile, CAFile: o.CAFile}, func([][]byte) {})
	if err != nil {
		e.x.addUnevaluated(notRead, e.at, err.Error())
		return
	}
	const first, end = "/registry/secrets/", "/registry/secrets0"
	all, plain, from := 0, 0, []byte(first)
	for all < maxSecrets {
		body := fmt.Sprintf(`{"key":%q,"range_end":%q,"limit":%d}`, base64.StdEncoding.EncodeToString(from), base64.StdEncoding.EncodeToString([]byte(end)), secretsPage)
		status, data, err := e.call(ctx, c, http.MethodPost, "/v3/kv/range", []byte(body))
		if err == nil && status != http.StatusOK {
			err = fmt.Errorf("the server returned status %d", status)
		}
		var p page
		if err == nil {
			p, err = decodePage(data)
		}
		if err != nil {
			if o.CertFile != "" || e.x.report.System == "kubernetes" && len(e.x.report.Unreadable) == 0 {
				e.x.addUnevaluated(notRead, e.at, "cannot read Secrets: "+err.Error()+"; specify etcd client credentials with --cacert, --client-cert and --client-key")
			}
			return
		}
		all, plain = all+p.values, plain+p.plain
		if p.values < secretsPage {
			break
		}
		from = append(p.last, 0)
	}
	if plain > 0 {
		e.x.add("kube-secrets-plaintext", e.at, fmt.Sprintf("%d of %d Secrets in this etcd cluster are stored in plaintext", plain, all),
			change("--encryption-provider-config=FILE, then: kubectl get secrets -A -o json | kubectl replace -f -"))
	}
}

// page summarizes the Secrets in one etcd range response.
type page struct {
	values, plain int
	last          []byte // key of the last Secret
}

func decodePage(data []byte) (p page, err error) {
	var answer struct {
		KVs []struct{ Key, Value []byte }
	}
	if err := json.Unmarshal(data, &answer); err != nil {
		return p, errors.New("invalid etcd response")
	}
	for _, kv := range answer.KVs {
		p.values, p.last = p.values+1, kv.Key
		if !bytes.HasPrefix(kv.Value, []byte("k8s:enc:")) {
			p.plain++
		}
	}
	return p, nil
}
