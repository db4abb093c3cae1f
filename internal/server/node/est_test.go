package node_test

import (
	"bytes"
	"crypto"
	"crypto/fips140"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// device is a client of EST.
type device struct {
	m     *inprocess.Member
	token string           // its password; empty: it has none
	own   *tls.Certificate // that it shows; nil: none
	kind  string           // of the body; empty: the right one
}

// ask sends a request and returns the answer.
func (d device) ask(method, path, body string) (status int, header http.Header, answer string) {
	d.m.T.Helper()
	conf := &tls.Config{RootCAs: d.m.ClientTLS().RootCAs, Time: d.m.Env.Now}
	if d.own != nil {
		conf.Certificates = []tls.Certificate{*d.own}
	}
	h := &http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}, Timeout: testkit.Patience}
	r, err := http.NewRequestWithContext(d.m.T.Context(), method, d.m.Config.Listen.Public[0].String()+"/.well-known/est/"+path, strings.NewReader(body))
	testkit.Check(d.m.T, err)
	if r.Header.Set("Content-Type", "application/pkcs10"); d.kind != "" {
		r.Header.Set("Content-Type", d.kind)
	}
	if d.token != "" {
		r.SetBasicAuth("anybody", d.token)
	}
	resp, err := h.Do(r)
	testkit.Check(d.m.T, err)
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	testkit.Check(d.m.T, err)
	return resp.StatusCode, resp.Header, string(data)
}

// refused checks that a request for a certificate gets this status, and a reason that contains want.
func (d device) refused(status int, path, body, want string) {
	d.m.T.Helper()
	got, h, text := d.ask(http.MethodPost, path, body)
	if got != status || !strings.Contains(text, want) || !strings.HasPrefix(h.Get("Content-Type"), "text/plain") {
		d.m.T.Errorf("%s: %d %s, want %d and %q", path, got, text, status, want)
	}
	if status == http.StatusUnauthorized && !strings.HasPrefix(h.Get("WWW-Authenticate"), "Basic ") {
		d.m.T.Errorf("%s: the client is not told how to authenticate", path)
	}
}

// gets checks that a request is answered with one certificate, and returns it.
func (d device) gets(path, body string) *x509.Certificate {
	d.m.T.Helper()
	status, h, text := d.ask(http.MethodPost, path, body)
	if status != http.StatusOK || !strings.HasPrefix(h.Get("Content-Type"), "application/pkcs7-mime") {
		d.m.T.Fatalf("%s: %d %s", path, status, text)
	}
	certs := unwrapped(d.m.T, text)
	if len(certs) != 1 {
		d.m.T.Fatalf("%s: %d certificates", path, len(certs))
	}
	return certs[0]
}

// unwrapped reads the certificates in an answer with openssl, which has a reader of its own.
func unwrapped(t testing.TB, body string) []*x509.Certificate {
	t.Helper()
	der, err := base64.StdEncoding.DecodeString(body)
	testkit.Check(t, err)
	cmd := exec.CommandContext(t.Context(), "openssl", "pkcs7", "-inform", "DER", "-print_certs")
	cmd.Stdin = bytes.NewReader(der)
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("openssl does not read the answer: %v", err)
	}
	certificates, err := certs.ParseCertificates(out)
	testkit.Check(t, err)
	return certificates
}

// estRequest returns a request as EST wants it in a body, and the key.
func estRequest(t *testing.T, name string, hosts ...string) (string, crypto.Signer) {
	t.Helper()
	text, key := inprocess.SigningRequest(t, name, hosts...)
	block, _ := pem.Decode([]byte(text))
	return base64.StdEncoding.EncodeToString(block.Bytes), key
}

// TestEST: who gets a first certificate over EST, who renews one, and who gets nothing.
func TestEST(t *testing.T) {
	t.Parallel()
	testkit.Needs(t, "openssl")
	m := inprocess.NewServer(t, "one")
	var clock inprocess.Clock
	m.Env.Now = clock.Now
	m.Start()
	c, p := m.CAs(), certs.DefaultPolicy()
	p.SANs, p.Life, p.RenewGrace = []string{"dns:**.example"}, certs.Duration(time.Hour), new(certs.Duration)
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeInternal, Policy: &p})
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "other", Mode: pkitypes.ModeSelfSigned})
	token := c.Grant("web", admintypes.GrantBody{To: "router", Limits: certs.Limits{Hosts: []string{"*.lab.example"}}}).Token
	csr, key := estRequest(t, "a.lab.example", "a.lab.example")
	known, stranger := device{m: m, token: token}, device{m: m}

	// Nothing is served, and nobody is asked for a certificate, until an admin says so.
	known.refused(http.StatusNotFound, "web/simpleenroll", csr, "holdfast ca est web --on")
	if status, _, text := stranger.ask(http.MethodGet, "web/cacerts", ""); status != http.StatusNotFound {
		t.Errorf("the certificates of an authority without EST: %d %s", status, text)
	}
	client, _ := c.Certified("client", "", "alice")
	inprocess.CAClient{Member: m, TLS: client}.Refused(http.StatusForbidden, "/web/est", pkitypes.ESTSettings{On: true})
	c.Refused(http.StatusBadRequest, "/client/est", pkitypes.ESTSettings{On: true}, "is a built-in CA")
	c.Refused(http.StatusBadRequest, "/web/est", pkitypes.ESTSettings{On: true, Profile: "code"}, "no profile")
	c.Refused(http.StatusNotFound, "/nobody/est", pkitypes.ESTSettings{On: true})
	inprocess.Call(t, c, api.SetEST.At("web"), admintypes.ESTBody{On: true})

	stranger.refused(http.StatusUnauthorized, "web/simpleenroll", csr, "holdfast ca grant")
	stranger.refused(http.StatusUnauthorized, "web/simplereenroll", csr, "holdfast ca grant")
	device{m: m, token: "secret"}.refused(http.StatusUnauthorized, "web/simpleenroll", csr, "HFR1-")
	device{m: m, token: "HFR1-" + strings.Repeat("a", 98)}.refused(http.StatusUnauthorized, "web/simpleenroll", csr, "unknown")
	device{m: m, token: m.JoinToken()}.refused(http.StatusUnauthorized, "web/simpleenroll", csr, "join token")
	known.refused(http.StatusForbidden, "other/simpleenroll", csr, "valid only for CA web")
	foreign, _ := estRequest(t, "a.example", "a.example") // the policy allows it, the grant does not
	known.refused(http.StatusForbidden, "web/simpleenroll", foreign, "a.example")
	device{m: m, token: token, kind: "application/json"}.refused(http.StatusUnsupportedMediaType, "web/simpleenroll", csr, "application/pkcs10")
	known.refused(http.StatusRequestEntityTooLarge, "web/simpleenroll", strings.Repeat("A", 70_000), "the limit is 65536 bytes")
	known.refused(http.StatusBadRequest, "web/simpleenroll", "-----BEGIN CERTIFICATE REQUEST-----", "is in PEM format")
	known.refused(http.StatusBadRequest, "web/simpleenroll", "MAA=", "openssl req")
	known.refused(http.StatusNotFound, "web/serverkeygen", csr, "serverkeygen is not supported")
	known.refused(http.StatusNotFound, "web/a/b", csr, "simpleenroll")
	known.refused(http.StatusMethodNotAllowed, "web/cacerts", "", "GET")
	if status, _, _ := known.ask(http.MethodGet, "web/simpleenroll", ""); status != http.StatusMethodNotAllowed {
		t.Errorf("GET simpleenroll: %d", status)
	}

	// The authority is that of the address or, without one, of the token.
	first := known.gets("web/simpleenroll", csr[:40]+"\r\n\t "+csr[40:])
	short, _, _ := strings.Cut(token, "@")
	second := device{m: m, token: short}.gets("simpleenroll", csr)
	if !first.Equal(second) || first.DNSNames[0] != "a.lab.example" {
		t.Errorf("the same request within a minute got %v and %v", first.SerialNumber, second.SerialNumber)
	}
	status, _, text := stranger.ask(http.MethodGet, "web/cacerts", "")
	if status != http.StatusOK {
		t.Fatalf("cacerts: %d %s", status, text)
	}
	roots := x509.NewCertPool()
	for _, anchor := range unwrapped(t, text) {
		roots.AddCert(anchor)
	}
	if _, err := first.Verify(x509.VerifyOptions{Roots: roots, DNSName: "a.lab.example"}); err != nil {
		t.Errorf("cacerts does not verify the certificate: %v", err)
	}
	if _, _, same := stranger.ask(http.MethodGet, "cacerts", ""); same != text {
		t.Errorf("cacerts of the only authority: %s", same)
	}
	if status, h, text := stranger.ask(http.MethodGet, "web/csrattrs", ""); status != http.StatusOK || h.Get("Content-Type") != "application/csrattrs" || text != "MCEwFQYHKoZIzj0CATEKBggqhkjOPQMBBwYIKoZIzj0EAwI=" {
		t.Errorf("csrattrs: %d %s", status, text)
	}

	// A certificate of the authority is renewed by who has its key, at that authority, with its names.
	holder := device{m: m, own: &tls.Certificate{Certificate: [][]byte{first.Raw}, PrivateKey: key}}
	next, nextKey := estRequest(t, "a.lab.example", "a.lab.example")
	more, moreKey := estRequest(t, "a.lab.example", "a.lab.example", "b.lab.example")
	holder.refused(http.StatusForbidden, "web/simplereenroll", more, "b.lab.example")
	holder.refused(http.StatusForbidden, "other/simplereenroll", next, "renew it with the CA")
	holder.refused(http.StatusUnauthorized, "web/simpleenroll", next, "simplereenroll")
	renewed := holder.gets("web/simplereenroll", next)
	if renewed.SerialNumber.Cmp(first.SerialNumber) == 0 || !bytes.Equal(renewed.RawSubject, first.RawSubject) || !nextKey.Public().(interface{ Equal(crypto.PublicKey) bool }).Equal(renewed.PublicKey) {
		t.Errorf("renewed: %v for %v", renewed.SerialNumber, renewed.Subject)
	}
	wrong, _ := c.Certified("other", "client", "x")
	device{m: m, own: &wrong.Certificates[0]}.refused(http.StatusForbidden, "web/simplereenroll", next, "was not issued by web")
	device{m: m, own: &wrong.Certificates[0]}.refused(http.StatusNotFound, "simplereenroll", next, "ca est other --on")

	// A client of the cluster needs a grant, and its certificate has to be good.
	alice := device{m: m, own: &client.Certificates[0]}
	alice.refused(http.StatusUnauthorized, "web/simpleenroll", csr, "holdfast ca grant web --client")
	c.Grant("web", admintypes.GrantBody{To: "alice", Client: true, Limits: certs.Limits{Profiles: []string{"client"}}})
	mine, _ := estRequest(t, "alice")
	if got := alice.gets("web/simpleenroll", mine); got.Subject.CommonName != "alice" || len(got.ExtKeyUsage) != 1 || got.ExtKeyUsage[0] != x509.ExtKeyUsageClientAuth {
		t.Errorf("a grant for clients gave %v %v", got.Subject, got.ExtKeyUsage)
	}
	device{m: m, own: &wrong.Certificates[0]}.refused(http.StatusUnauthorized, "web/simpleenroll", mine, "no")
	leaf, err := x509.ParseCertificate(client.Certificates[0].Certificate[0])
	testkit.Check(t, err)
	inprocess.Call(t, c, api.Revoke.At("client"), admintypes.RevokeBody{Serial: leaf.SerialNumber.Text(16)})
	another, _ := estRequest(t, "alice")
	alice.refused(http.StatusUnauthorized, "web/simpleenroll", another, "no")

	// Nothing comes of a revoked certificate, of one that was renewed from it, or of one that has ended.
	ended := device{m: m, own: &tls.Certificate{Certificate: [][]byte{known.gets("web/simpleenroll", more).Raw}, PrivateKey: moreKey}}
	inprocess.Call(t, c, api.Revoke.At("web"), admintypes.RevokeBody{Serial: first.SerialNumber.Text(16)})
	again, _ := estRequest(t, "a.lab.example")
	holder.refused(http.StatusForbidden, "web/simplereenroll", again, "revoked")
	device{m: m, own: &tls.Certificate{Certificate: [][]byte{renewed.Raw}, PrivateKey: nextKey}}.refused(http.StatusForbidden, "web/simplereenroll", again, "revoked")
	clock.Advance(2 * time.Hour)
	ended.refused(http.StatusForbidden, "web/simplereenroll", again, "does not renew expired certificates")

	inprocess.Call(t, c, api.SetEST.At("web"), admintypes.ESTBody{ESTSettings: pkitypes.ESTSettings{}})
	known.refused(http.StatusNotFound, "web/simpleenroll", again, "--on")
}

// TestESTClients: programs that others wrote get a certificate and renew it.
func TestESTClients(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	c, dir := m.CAs(), t.TempDir()
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned})
	inprocess.Call(t, c, api.SetEST.At("web"), admintypes.ESTBody{On: true})
	at := m.Config.Listen.Public[0].String()
	run := func(t *testing.T, line string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", line)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "no_proxy=*", "AT="+at, "TOKEN="+c.Grant("web", admintypes.GrantBody{To: "device", Limits: certs.Limits{Hosts: []string{"**"}}}).Token, "STRONGSWAN_CONF="+filepath.Join(dir, "strongswan.conf"))
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", line, err, out)
		}
		return string(out)
	}
	settings := "version_max = 1.3\n"
	if fips140.Enabled() { // see docs/SECURITY.md
		settings += "ke_group = ecp256\n"
	}
	testkit.Check(t, os.WriteFile(filepath.Join(dir, "strongswan.conf"), []byte("libtls {\n"+settings+"}\n"), 0o600))
	const request = `curl -sSfk "$AT/v1/root" -o root.pem
for key in %[1]s-1 %[1]s-2; do
	openssl req -new -newkey rsa:2048 -nodes -keyout $key.key -subj /CN=%[1]s.example -addext subjectAltName=DNS:%[1]s.example -outform DER -out $key.der 2>/dev/null
done
`
	t.Run("curl and openssl", func(t *testing.T) {
		testkit.Needs(t, "curl", "openssl")
		out := run(t, fmt.Sprintf(request, "curl")+`
post() { openssl base64 -in $1 | curl -sSf --cacert root.pem -H 'Content-Type: application/pkcs10' --data-binary @- "$AT/.well-known/est/web/$2" "$3" "$4" $5 $6 | openssl base64 -d -A | openssl pkcs7 -inform DER -print_certs; }
curl -sSf --cacert root.pem "$AT/.well-known/est/web/cacerts" | openssl base64 -d -A | openssl pkcs7 -inform DER -print_certs -out curl-ca.pem
post curl-1.der simpleenroll -u "x:$TOKEN" > curl-1.pem
post curl-2.der simplereenroll --cert curl-1.pem --key curl-1.key > curl-2.pem
openssl verify -CAfile curl-ca.pem curl-1.pem curl-2.pem
`)
		if out != "curl-1.pem: OK\ncurl-2.pem: OK\n" {
			t.Errorf("%s", out)
		}
	})
	t.Run("strongSwan", func(t *testing.T) {
		testkit.Needs(t, "pki", "curl", "openssl")
		if out, _ := exec.CommandContext(t.Context(), "pki", "--help").CombinedOutput(); !strings.Contains(string(out), "--estca") { // other programs have that name
			t.Skip("pki is not strongSwan's, or older than 5.9.8")
		}
		out := run(t, fmt.Sprintf(request, "swan")+`
pki --estca --url "$AT" --cacert root.pem --caout swan-ca.pem --outform pem 2>&1
pki --est --url "$AT" --in swan-1.der --cacert root.pem --cacert swan-ca.pem --userpass "x:$TOKEN" --outform pem > swan-1.pem
pki --est --url "$AT" --in swan-2.der --cacert root.pem --cacert swan-ca.pem --cert swan-1.pem --key swan-1.key --outform pem > swan-2.pem
openssl verify -CAfile swan-ca.pem swan-1.pem swan-2.pem
`)
		if strings.Count(out, "Issued certificate is trusted") != 2 || !strings.HasSuffix(out, "swan-1.pem: OK\nswan-2.pem: OK\n") {
			t.Errorf("%s", out)
		}
	})
}
