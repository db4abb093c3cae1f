package e2e

import (
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestAgentUsesServiceAccountToken(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 1)
	public, private, err := ed25519.GenerateKey(nil)
	testkit.Check(t, err)
	encode := base64.RawURLEncoding.EncodeToString
	write := func(name, text string) { testkit.Check(t, atomicfile.WritePrivate(c.Path(name), []byte(text))) }
	project := func(life time.Duration) {
		claims := fmt.Appendf(nil, `{"iss":"kubernetes","aud":"holdfast","sub":"cart","exp":%d}`, time.Now().Add(life).Unix())
		signed := encode([]byte(`{"alg":"EdDSA"}`)) + "." + encode(claims)
		write("token", signed+"."+encode(ed25519.Sign(private, []byte(signed))))
	}
	write("jwks", fmt.Sprintf(`{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`, encode(public)))
	const grant = "grants: {shop: {ca: client, ttl: 1d, max-ttl: 5s, oidc: {issuer: kubernetes, audience: holdfast, claims: {sub: cart}, jwks-file: jwks}}}\n"
	write("apply.yaml", grant)
	c.Admin.Refused([]string{"apply", "-f", "apply.yaml"}, "must be a subject")
	write("apply.yaml", grant+"subjects: {shop: {etcd-rw: [/shop/]}}")
	c.Admin.Retry("apply", "-f", "apply.yaml")
	c.Must("apply", "-f", "apply.yaml", "--check")
	write("origin", c.Must("ca", "show", "client", "--output", "renew"))
	if out := c.Must("access", "show", "shop"); !strings.Contains(out, "grant/") {
		t.Errorf("the subject's credentials lack the grant:\n%s", out)
	}

	pod := c.NewHost("pod")
	args := strings.Fields("cert agent tls --oidc-token-file token --origin origin")
	pod.Refused(args, "must be used together")
	project(time.Hour)
	agent := pod.Spawn(append(args, "--name", "shop")...)
	agent.AwaitLog("msg=obtained")
	pod.Retry("ctl", "--endpoints", c.Endpoints()[0], "--cacert", "tls/ca.pem", "--cert", "tls/cert.pem", "--key", "tls/key.pem", "put", "/shop/a", "b")
	pod.Spawn(append(args, "--name", "other")...).AwaitLog("use another directory")

	project(-time.Second) // the last token of a deleted account
	agent.AwaitLog("the token has expired")
	pod.Refused([]string{"cert", "renew", "tls"}, "current token")
	expiring, _, err := hostcert.In(c.Path("tls")).Pair()
	testkit.Check(t, err)
	project(time.Hour)
	testkit.Until(t, "the agent renews with the new token", func() bool {
		current, _, err := hostcert.In(c.Path("tls")).Pair()
		return err == nil && !current.Equal(expiring)
	})

	c.Must("cert", "revoke", "client", expiring.SerialNumber.Text(16), "--reason", "keyCompromise")
	testkit.Until(t, "the agent replaces its compromised key", func() bool {
		text, _ := os.ReadFile(c.Path("tls/cert.pem"))
		chain, err := certs.ParseCertificates(text)
		return err == nil && certs.KeyDigest(chain[0]) != certs.KeyDigest(expiring)
	})

	c.Must("access", "remove", "shop")
	agent.AwaitLog("no grant of this CA accepts the OIDC token")
}
