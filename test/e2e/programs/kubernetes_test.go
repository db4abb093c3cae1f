package programs

import (
	"crypto"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// kubeAPIServer returns the path of the real program. The gate takes it from PATH, because the
// latest release takes many minutes to build.
func kubeAPIServer(t *testing.T) string {
	t.Helper()
	if !sample.Full() {
		return fixture.Program(t, "kube-apiserver")
	}
	return clustertest.KubernetesProgram(t, "kube-apiserver")
}

// kubernetes is a real kube-apiserver on real etcd.
type kubernetes struct {
	t              *testing.T
	server, client *fixture.CertHost
}

func newKubernetes(s *fixture.TestCluster, flags ...string) *kubernetes {
	s.T.Helper()
	etcd := clustertest.EtcdProgram(s.T, "etcd")
	s.Must("ca", "create", "hosts")
	etcds := etcdHosts(s, etcd)
	k := &kubernetes{t: s.T, server: apiserverHost(s, 0, kubeAPIServer(s.T), etcds), client: newCertHost(s, "client", 0, "client")}
	k.server.Args = append(k.server.Args, flags...)
	for _, h := range append(etcds, k.server) {
		h.Start()
	}
	k.server.Await(k.client.TLS())
	return k
}

// call returns the body of a successful response.
func (k *kubernetes) call(method, path, body string) (string, error) {
	req, err := http.NewRequestWithContext(k.t.Context(), method, "https://"+k.server.Address+path, strings.NewReader(body))
	testkit.Check(k.t, err)
	req.Header.Set("Content-Type", "application/json")
	client := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{TLSClientConfig: k.client.TLS(), DisableKeepAlives: true}}
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode/100 != 2 {
		return "", fmt.Errorf("%s: %s", resp.Status, text)
	}
	return string(text), err
}

func (k *kubernetes) create(path, object string) string {
	k.t.Helper()
	created, err := k.call(http.MethodPost, path, object)
	testkit.Check(k.t, err)
	return created
}

// token returns a token of the service account "cart".
func (k *kubernetes) token(namespace, audience string) string {
	k.t.Helper()
	var request struct{ Status struct{ Token string } }
	answer := k.create("/api/v1/namespaces/"+namespace+"/serviceaccounts/cart/token", fmt.Sprintf(`{"spec":{"audiences":[%q]}}`, audience))
	testkit.Check(k.t, json.Unmarshal([]byte(answer), &request))
	return request.Status.Token
}

// backdated returns a token as the server would have signed it earlier. The shortest lifetime that
// the server issues is ten minutes.
func (k *kubernetes) backdated(token string, by time.Duration) string {
	k.t.Helper()
	encoding, parts := base64.RawURLEncoding, strings.Split(token, ".")
	payload, err := encoding.DecodeString(parts[1])
	testkit.Check(k.t, err)
	var claims map[string]any
	testkit.Check(k.t, json.Unmarshal(payload, &claims))
	for _, name := range []string{"iat", "nbf", "exp"} {
		claims[name] = int64(claims[name].(float64) - by.Seconds())
	}
	payload, err = json.Marshal(claims)
	testkit.Check(k.t, err)
	text, err := os.ReadFile(k.server.File("sa.key"))
	testkit.Check(k.t, err)
	key, err := certs.ParseKey(text)
	testkit.Check(k.t, err)
	signed := parts[0] + "." + encoding.EncodeToString(payload)
	digest := sha256.Sum256([]byte(signed))
	signature, err := key.Sign(rand.Reader, digest[:], crypto.SHA256)
	testkit.Check(k.t, err)
	return signed + "." + encoding.EncodeToString(signature)
}

// TestServiceAccountsGetCertificates: a token of kube-apiserver obtains a certificate for the name of its service
// account, unless its audience, namespace or date is wrong.
func TestServiceAccountsGetCertificates(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	k := newKubernetes(s)
	for _, namespace := range []string{"shop", "blog"} {
		k.create("/api/v1/namespaces", fmt.Sprintf(`{"metadata":{"name":%q}}`, namespace))
		k.create("/api/v1/namespaces/"+namespace+"/serviceaccounts", `{"metadata":{"name":"cart"}}`)
	}
	keys, err := k.call(http.MethodGet, "/openid/v1/jwks", "")
	testkit.Check(t, err)
	testkit.Check(t, os.WriteFile(s.Path("keys.json"), []byte(keys), 0o600))
	s.Must("ca", "create", "web")
	origin := s.Must("ca", "grant", "web", "--to", "shop", "--profile", "server", "--oidc-issuer", "https://kubernetes.default.svc", "--oidc-jwks", "keys.json",
		"--audience", "holdfast", "--claim", "kubernetes.io/namespace=shop", "--host", "{kubernetes.io/serviceaccount/name}.shop.svc")
	testkit.Check(t, os.WriteFile(s.Path("origin.yaml"), []byte(origin), 0o600))

	good := k.token("shop", "holdfast")
	for i, c := range []struct{ token, host, refusal string }{
		{k.token("shop", "vault"), "cart.shop.svc", "token"},
		{k.token("blog", "holdfast"), "cart.shop.svc", "token"},
		{k.backdated(good, 2*time.Hour), "cart.shop.svc", "expired"},
		{good, "payments.shop.svc", "payments.shop.svc"},
		{k.backdated(good, time.Minute), "cart.shop.svc", ""},
		{good, "cart.shop.svc", ""},
	} {
		out := fmt.Sprint("workload", i)
		testkit.Check(t, os.WriteFile(s.Path("token"), []byte(c.token), 0o600))
		args := []string{"cert", "issue", "web", "--oidc-token-file", "token", "--origin", "origin.yaml", "--profile", "server", "--name", c.host, "--host", c.host, "--out", out}
		if c.refusal != "" {
			s.Admin.Refused(args, c.refusal)
			continue
		}
		s.Must(args...)
		s.MustOpenSSL("verify", "-CAfile", out+"/ca.pem", "-untrusted", out+"/cert.pem", "-verify_hostname", c.host, out+"/cert.pem")
		s.Admin.Refused([]string{"cert", "renew", out, "--origin", "origin.yaml"}, "token")
	}
}
