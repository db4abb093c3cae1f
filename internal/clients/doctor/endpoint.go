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

// Endpoints are servers that the caller names, and what to show them.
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

// endpoints asks each endpoint what it answers to somebody without a certificate, and an etcd how Secrets are stored.
func (x *exam) endpoints(ctx context.Context) {
	for _, text := range x.o.Endpoints.URLs {
		a := addressOf(text)
		if a.scheme == "tcp" || a.scheme == "" {
			a.scheme = "http"
			if a.port == "2376" {
				a.scheme = "https"
			}
		}
		if a.scheme != "http" && a.scheme != "https" || a.host == "" {
			x.doubt(notRead, place{file: a.String()}, "expected http://HOST:PORT or https://HOST:PORT")
			continue
		}
		e := &endpoint{x: x, address: a, at: place{file: a.String()}}
		x.report.LookedAt = append(x.report.LookedAt, a.String())
		e.strangers(ctx)
		if x.report.System == "kubernetes" || x.report.System == "etcd" {
			e.secrets(ctx)
		}
	}
}

// endpoint is one server.
type endpoint struct {
	x       *exam
	address address
	at      place
}

// client returns a client that contacts this server only: it uses no proxy and follows no redirect.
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

// call sends one request and returns the status and the body of the answer.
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

// strangers judges what the server answers to somebody without a certificate or a token.
func (e *endpoint) strangers(ctx context.Context) {
	probes := map[string]struct{ path, sign, plain, tls string }{ // sign is in every answer of the system, and in no other's
		"etcd":       {"/version", "etcdserver", "etcd-client-plaintext", "etcd-client-no-auth"},
		"kubernetes": {"/version", "etcdserver", "etcd-client-plaintext", "etcd-client-no-auth"},
		"consul":     {"/v1/agent/self", `"Datacenter"`, "consul-api-plaintext", "consul-api-no-auth"},
		"docker":     {"/version", "ApiVersion", "docker-open", "docker-no-auth"},
	}
	probe, ok := probes[e.x.report.System]
	if !ok {
		e.x.doubt(notRead, e.at, "ask a member of Holdfast with `holdfast status`")
		return
	}
	c, err := e.client(authn.Outbound{SkipVerify: true}, func(raw [][]byte) {
		if len(raw) > 0 {
			e.x.certificates(e.at.file, raw[0], forServer)
		}
	})
	if err != nil {
		e.x.doubt(notRead, e.at, err.Error())
		return
	}
	status, data, err := e.call(ctx, c, http.MethodGet, probe.path, nil)
	switch {
	case err != nil && e.address.scheme == "https" && strings.Contains(err.Error(), "remote error: tls: "):
		return // it wants a certificate
	case err != nil:
		e.x.doubt(notRead, e.at, "no answer: "+err.Error())
	case status == http.StatusForbidden && bytes.Contains(data, []byte("Permission denied")): // Consul's ACLs
		if e.address.scheme == "http" && !e.address.local() {
			e.x.add(probe.plain, e.at, "the server answers in plain text: tokens can be read on the way", severity(Medium))
		}
	case status != http.StatusOK || !bytes.Contains(data, []byte(probe.sign)):
		e.x.doubt(notRead, e.at, fmt.Sprintf("status %d, and not the answer that is expected at %s: is this another server?", status, probe.path))
	case e.address.scheme == "https":
		e.x.add(probe.tls, e.at, "the server answers somebody without a certificate")
	case e.address.local() && probe.plain == "docker-open":
		e.x.add("docker-local-port", e.at, "the engine answers everybody on this host")
	case !e.address.local():
		e.x.add(probe.plain, e.at, "the server answers everybody in plain text")
	}
}

// secrets counts the Secrets of a Kubernetes in an etcd that are stored in plain text. It looks at the beginning of each value only.
func (e *endpoint) secrets(ctx context.Context) {
	o := e.x.o.Endpoints
	c, err := e.client(authn.Outbound{CertFile: o.CertFile, KeyFile: o.KeyFile, CAFile: o.CAFile}, func([][]byte) {})
	if err != nil {
		e.x.doubt(notRead, e.at, err.Error())
		return
	}
	const first, end = "/registry/secrets/", "/registry/secrets0"
	all, plain, from := 0, 0, []byte(first)
	for all < maxSecrets {
		body := fmt.Sprintf(`{"key":%q,"range_end":%q,"limit":%d}`, base64.StdEncoding.EncodeToString(from), base64.StdEncoding.EncodeToString([]byte(end)), secretsPage)
		status, data, err := e.call(ctx, c, http.MethodPost, "/v3/kv/range", []byte(body))
		if err == nil && status != http.StatusOK {
			err = fmt.Errorf("it answers with status %d", status)
		}
		var p page
		if err == nil {
			p, err = decodePage(data)
		}
		if err != nil {
			if o.CertFile != "" || e.x.report.System == "kubernetes" && len(e.x.report.Unreadable) == 0 {
				e.x.doubt(notRead, e.at, "the Secrets cannot be read: "+err.Error()+"; give --cacert, --cert and --key of a client of etcd")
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
		e.x.add("kube-secrets-plaintext", e.at, fmt.Sprintf("%d of %d Secrets in this etcd are in plain text", plain, all),
			change("--encryption-provider-config=FILE, then: kubectl get secrets -A -o json | kubectl replace -f -"))
	}
}

// page is what an answer of etcd says about Secrets.
type page struct {
	values, plain int
	last          []byte // the key of the last one
}

func decodePage(data []byte) (p page, err error) {
	var answer struct {
		KVs []struct{ Key, Value []byte }
	}
	if err := json.Unmarshal(data, &answer); err != nil {
		return p, errors.New("the answer is none of etcd's")
	}
	for _, kv := range answer.KVs {
		p.values, p.last = p.values+1, kv.Key
		if !bytes.HasPrefix(kv.Value, []byte("k8s:enc:")) {
			p.plain++
		}
	}
	return p, nil
}
