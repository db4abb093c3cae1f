package programs

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestCFSSLClientObtainsCertificatesWithGrant: the real cfssl gets certificates with the configuration of a grant. It has no command that revokes at a server: curl does that, with
// what cfssl says of the certificate.
func TestCFSSLClientObtainsCertificatesWithGrant(t *testing.T) {
	t.Parallel()
	fixture.Require(t, "cfssl", "curl", "openssl")
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	write := func(name, text string) { testkit.Check(t, os.WriteFile(s.Path(name), []byte(text), 0o600)) }
	sh := func(want, line string) []byte {
		t.Helper()
		cmd := exec.Command("sh", "-c", line)
		cmd.Dir = s.Dir
		out, err := cmd.CombinedOutput()
		if !strings.Contains(string(out), want) {
			t.Fatalf("%s does not say %q: %v\n%s", line, want, err, out)
		}
		return out
	}
	s.Must("ca", "create", "web")
	text := s.Must("ca", "grant", "web", "--to", "ci", "--cfssl", "--profile", "server,client", "--host", "*.ci.example")
	var config struct {
		Keys    map[string]struct{ Key string } `json:"auth_keys"`
		Remotes map[string]string
	}
	testkit.Check(t, json.Unmarshal([]byte(text), &config))
	key, remote := config.Keys["web"].Key, config.Remotes["web"]
	write("cfssl.json", text)
	write("wrong.json", strings.Replace(text, key, strings.Repeat("0", 64), 1))
	write("two.json", strings.Replace(text, remote, fmt.Sprintf("https://127.0.0.1:%d,%s", s.Members[0].Port(clustertest.Client), remote), 1)) // the first one refuses the handshake
	write("root.pem", s.Must("ca", "show", "root", "--output", "chain"))
	write("csr.json", `{"CN":"a.ci.example","hosts":["a.ci.example"],"key":{"algo":"rsa","size":2048}}`)
	const with = " -config cfssl.json -tls-remote-ca root.pem "

	sh("CN", "cfssl info"+with+"| cfssljson -bare ca && openssl x509 -in ca.pem -noout -subject")
	sh("a.pem: OK", "cfssl gencert"+with+"csr.json | cfssljson -bare a && openssl verify -CAfile ca.pem -purpose sslserver -verify_hostname a.ci.example a.pem")
	s.Must("rotate", "secret")
	sh("b.pem: OK", "cfssl sign"+with+"-profile client -hostname a.ci.example,b.ci.example a.csr | cfssljson -bare b && openssl verify -CAfile ca.pem -purpose sslclient -verify_hostname b.ci.example b.pem")
	sh("BEGIN CERTIFICATE-", "cfssl sign -config two.json -tls-remote-ca root.pem a.csr")
	sh("*.ci.example", "cfssl sign"+with+"-hostname bank.example a.csr")
	sh("the auth key is invalid", "cfssl sign -config wrong.json -tls-remote-ca root.pem a.csr")
	sh("holdfast ca grant --cfssl", "cfssl sign -remote "+remote+" -tls-remote-ca root.pem a.csr")

	var info map[string]any
	testkit.Check(t, json.Unmarshal(sh("serial_number", "cfssl certinfo -cert a.pem"), &info))
	write("revoke.json", fmt.Sprintf(`{"serial":%q,"authority_key_id":%q,"reason":"keycompromise"}`, info["serial_number"], info["authority_key_id"]))
	revoke := "curl -sS --cacert root.pem -d @revoke.json " + remote + "/api/v1/cfssl/revoke"
	sh("requires the grant's auth key", revoke)
	sh(`"success":true`, revoke+" -u ci:"+key)
	s.Must("ca", "crl", "web", "--out", "list.pem")
	s.Verdict("certificate revoked", "-CAfile", "ca.pem", "-CRLfile", "list.pem", "a.pem")
	s.Verdict(": OK", "-CAfile", "ca.pem", "-CRLfile", "list.pem", "b.pem")
}
