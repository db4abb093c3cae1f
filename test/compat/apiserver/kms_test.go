package apiserver

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// kmsPlane is a control plane in which `holdfast server` stores the objects and holds the KMS keys.
type kmsPlane struct {
	t                   *testing.T
	holdfast, apiserver string
	pki                 *pki
	client, api         int // ports
	web                 *http.Client
}

func newKMSPlane(t *testing.T) *kmsPlane {
	dir := t.TempDir()
	p := &kmsPlane{
		t: t, holdfast: os.Getenv("HOLDFAST_BIN"), apiserver: cached(t, "kube-apiserver", "KUBE_APISERVER"),
		pki: newPKI(t, dir), client: freePort(t), api: freePort(t),
	}
	if p.holdfast == "" {
		p.holdfast = filepath.Join(dir, "holdfast")
		build(t, filepath.Join("..", "..", ".."), p.holdfast, "./cmd/holdfast")
	}
	p.pki.issue("apiserver")
	p.pki.issue("admin", "system:masters")
	admin, err := tls.LoadX509KeyPair(p.pki.file("admin.crt"), p.pki.file("admin.key"))
	check(t, err)
	roots := x509.NewCertPool()
	roots.AddCert(p.pki.cert)
	p.web = &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{Certificates: []tls.Certificate{admin}, RootCAs: roots, MinVersion: tls.VersionTLS12}, DisableKeepAlives: true,
	}}

	url := func(port int) string { return fmt.Sprintf("https://127.0.0.1:%d", port) }
	launch(t, p.command("server", "--name", "one", "--data-dir", p.pki.file("data"), "--advertise-host", "127.0.0.1",
		"--listen-client", url(p.client), "--listen-peer", url(freePort(t)), "--listen-public", url(freePort(t)))).says(t, "ready to serve client requests")
	for line := range strings.Lines(documented(t, "containers.md", "rights of an API server")) {
		line, _, _ = strings.Cut(line, "#")
		p.must(strings.Fields(line)[1:]...)
	}
	socket := "unix://" + p.pki.file("kms.sock")
	p.must("kms", "enroll", "control-plane", "--out", "kms")
	launch(t, p.command("kms", "--listen", socket, "--identity", "kms")).says(t, "using the current key")
	check(t, os.WriteFile(p.pki.file("encryption.yaml"), []byte(`apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers:
      - kms: {apiVersion: v2, name: holdfast, endpoint: "`+socket+`"}
`), 0o600))
	return p
}

func (p *kmsPlane) command(args ...string) *exec.Cmd {
	cmd := exec.Command(p.holdfast, args...)
	cmd.Dir, cmd.Env = p.pki.dir, append(os.Environ(), "HOME="+p.pki.dir, "XDG_CONFIG_HOME="+p.pki.file("config"))
	return cmd
}

func (p *kmsPlane) must(args ...string) []byte {
	p.t.Helper()
	var errs bytes.Buffer
	cmd := p.command(args...)
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		p.t.Fatalf("holdfast %s: %v\n%s%s", strings.Join(args, " "), err, out, &errs)
	}
	return out
}

// kmsKey is a row of `holdfast kms keys`.
type kmsKey struct {
	KeyID, State string
	Objects      int
}

func (p *kmsPlane) keys() []kmsKey {
	p.t.Helper()
	var list struct{ Keys []kmsKey }
	check(p.t, json.Unmarshal(p.must("kms", "keys", "-o", "json"), &list))
	return list.Keys
}

func (p *kmsPlane) launchAPI() *process {
	f := p.pki.file
	return launch(p.t, exec.Command(p.apiserver,
		"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", fmt.Sprintf("--secure-port=%d", p.api),
		"--tls-cert-file="+f("apiserver.crt"), "--tls-private-key-file="+f("apiserver.key"), "--client-ca-file="+f("ca.crt"),
		fmt.Sprintf("--etcd-servers=https://127.0.0.1:%d", p.client),
		"--etcd-cafile="+f("kube-apiserver/ca.pem"), "--etcd-certfile="+f("kube-apiserver/cert.pem"), "--etcd-keyfile="+f("kube-apiserver/key.pem"),
		"--encryption-provider-config="+f("encryption.yaml"), "--authorization-mode=RBAC", "--service-cluster-ip-range=10.96.0.0/12",
		"--service-account-issuer=https://kubernetes.default.svc", "--service-account-key-file="+f("apiserver.key"), "--service-account-signing-key-file="+f("apiserver.key"),
	))
}

func (p *kmsPlane) request(method, path string, body []byte) ([]byte, error) {
	r, err := http.NewRequestWithContext(p.t.Context(), method, fmt.Sprintf("https://127.0.0.1:%d%s", p.api, path), bytes.NewReader(body))
	check(p.t, err)
	r.Header.Set("Content-Type", "application/json")
	resp, err := p.web.Do(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode >= http.StatusMultipleChoices {
		return nil, fmt.Errorf("%s: %s", resp.Status, text)
	}
	return text, err
}

const (
	kmsSecrets     = 20
	kmsSecretsPath = "/api/v1/namespaces/default/secrets"
)

// readable returns an error unless the API server is ready and returns all Secrets.
func (p *kmsPlane) readable(want int) error {
	if _, err := p.request(http.MethodGet, "/readyz", nil); err != nil {
		return err
	}
	text, err := p.request(http.MethodGet, kmsSecretsPath, nil)
	if err != nil {
		return err
	}
	var list struct {
		Items []struct {
			Metadata struct{ Name string }
			Data     map[string][]byte
		}
	}
	if check(p.t, json.Unmarshal(text, &list)); len(list.Items) != want {
		return fmt.Errorf("%d of %d Secrets are listed", len(list.Items), want)
	}
	for _, s := range list.Items {
		if string(s.Data["text"]) != "value of "+s.Metadata.Name {
			p.t.Fatalf("the Secret %s contains %q", s.Metadata.Name, s.Data)
		}
	}
	return nil
}

// rewrite replaces a Secret with itself, as `kubectl replace` does.
func (p *kmsPlane) rewrite(i int) error {
	path := fmt.Sprintf("%s/s%d", kmsSecretsPath, i)
	text, err := p.request(http.MethodGet, path, nil)
	if err == nil {
		_, err = p.request(http.MethodPut, path, text)
	}
	return err
}

// TestKMSKeyRetirement disables a previous key too early and repairs that. It then re-encrypts the
// Secrets, disables the key again, and restarts the API server.
func TestKMSKeyRetirement(t *testing.T) {
	p := newKMSPlane(t)
	all := func() error { return p.readable(kmsSecrets) }
	api := p.launchAPI()
	api.await(t, "the API server is ready", func() error { return p.readable(0) })
	for i := range kmsSecrets {
		api.await(t, "a Secret is created", func() error { // the namespace appears after the start
			_, err := p.request(http.MethodPost, kmsSecretsPath, fmt.Appendf(nil, `{"metadata":{"name":"s%d"},"stringData":{"text":"value of s%d"}}`, i, i))
			return err
		})
	}
	p.must("kms", "rotate")
	old := p.keys()[0]
	if old.Objects != kmsSecrets {
		t.Fatalf("the previous key is %+v", old)
	}
	if out, err := p.command("kms", "disable", old.KeyID).CombinedOutput(); err == nil || !bytes.Contains(out, []byte("kubectl replace")) {
		t.Fatalf("disabling a key that is in use: %v\n%s", err, out)
	}

	// The cache of the running API server hides the mistake until the restart.
	p.must("kms", "disable", old.KeyID, "--force")
	check(t, all())
	api.end(t)
	api = p.launchAPI()
	remedy := "holdfast kms enable " + old.KeyID
	api.says(t, remedy)
	if _, err := p.request(http.MethodGet, kmsSecretsPath+"/s0", nil); err == nil {
		t.Fatal("the API server reads a Secret with a disabled key")
	}
	if out, err := p.command("status", "--check").CombinedOutput(); err == nil || !bytes.Contains(out, []byte(remedy)) {
		t.Errorf("status: %v\n%s", err, out)
	}
	p.must(strings.Fields(remedy)[1:]...)
	api.await(t, "the Secrets are readable without another restart", all)

	// The running API server has to detect this rotation.
	p.must("kms", "rotate")
	api.await(t, "the API server uses the current key", func() error {
		if err := p.rewrite(0); err != nil {
			return err
		}
		if p.keys()[2].Objects == 0 {
			return errors.New("no Secret uses the current key")
		}
		return nil
	})
	for i := range kmsSecrets {
		check(t, p.rewrite(i))
	}
	p.must("kms", "disable", "1")
	p.must("kms", "disable", "2")
	api.end(t)
	api = p.launchAPI()
	api.await(t, "all Secrets are readable after the restart", all)
	if k := p.keys(); k[0].State != "disabled" || k[1].State != "disabled" || k[0].Objects+k[1].Objects != 0 || k[2].Objects != kmsSecrets {
		t.Errorf("the keys are %+v", k)
	}
	if out := string(p.must("status")) + api.out.String(); strings.Contains(out, "holdfast kms enable") {
		t.Error("the API server still asks for a disabled key")
	}
}
