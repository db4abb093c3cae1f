//go:build unix

package consulcmd

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
)

func tempFile(t *testing.T, content string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// TestTokenPrecedence is not parallel, because it sets environment variables.
func TestTokenPrecedence(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprintf(w, "[%q]", r.Header.Get("Authorization")) }))
	defer s.Close()
	expect := func(flags, want string) {
		t.Helper()
		scriptAgent(s.URL).expect(t, "catalog datacenters"+flags, 0, "^Bearer "+want+"\n$")
	}
	t.Setenv("CONSUL_HTTP_TOKEN", "variable")
	t.Setenv("CONSUL_HTTP_TOKEN_FILE", "")
	expect("", "variable")
	t.Setenv("CONSUL_HTTP_TOKEN_FILE", tempFile(t, "variable-file\n"))
	expect("", "variable-file")
	expect("|-token=flag", "flag")
	expect("|-token=flag|-token-file="+tempFile(t, "flag-file"), "flag-file")
	expect("|-token=flag|-token-file="+tempFile(t, "\n"), "flag")
}

func TestACLOutputIsEscaped(t *testing.T) {
	t.Parallel()
	const text = `"a\u001b[2J\nSecretID: b"`
	object := strings.ReplaceAll(`{"Name":T,"Description":T,"Rules":T,"Selector":T,"Policies":[{"Name":T}],"Config":{"a":"\u009b"}}`, ":T", ":"+text)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			http.Error(w, "no\x1b[2J", http.StatusForbidden)
			return
		}
		io.WriteString(w, object)
	}))
	defer s.Close()
	id := "|-id=" + strings.Repeat("0", uuidLength)
	for _, line := range []string{"policy read" + id, "role read" + id, "token read" + id, "token read|-expanded" + id, "binding-rule read" + id, "auth-method read|-name=a", "policy delete" + id} {
		var out strings.Builder
		scriptAgent(s.URL).run("acl "+line, nil, &out)
		forged := strings.Contains(out.String(), "\nSecretID") && !strings.HasPrefix(line, "policy") // rules have several lines
		if got := out.String(); strings.ContainsAny(got, "\x1b\u009b") || !strings.Contains(got, `\x1b[2J`) || forged {
			t.Errorf("%s: %q", line, got)
		}
	}
}

// signedJWT returns a JWT with the claim app, and the configuration of an auth method that accepts it.
func signedJWT(t *testing.T, app string) (jwt, config string) {
	key, err := certs.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	encode := base64.RawURLEncoding.EncodeToString
	jwt = encode([]byte(`{"alg":"ES256"}`)) + "." + encode(fmt.Appendf(nil, `{"app":%q,"iat":%d,"exp":%d}`, app, time.Now().Unix(), time.Now().Unix()+3600))
	digest := sha256.Sum256([]byte(jwt))
	r, s, err := ecdsa.Sign(rand.Reader, key, digest[:])
	if err != nil {
		t.Fatal(err)
	}
	der, _ := x509.MarshalPKIXPublicKey(key.Public())
	public, _ := json.Marshal(string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})))
	return jwt + "." + encode(append(r.FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))...)),
		fmt.Sprintf(`{"JWTValidationPubKeys":[%s],"JWTSupportedAlgs":["ES256"],"ClaimMappings":{"app":"app"}}`, public)
}

func TestACLCommands(t *testing.T) {
	t.Parallel()
	server := inprocess.NewConsulHCL(t, "n1", `server = true, bootstrap = true, acl { enabled = true, default_policy = "deny" }`)
	inprocess.Start(server)
	a, dataDir := scriptAgent(server.ConsulAddress()), server.Config.DataDir
	const root, accessor, secret = "7c1f0a52-3b6e-4d0c-9d55-0a6d1f3c2b11", "abcdef01-0000-4000-8000-000000000001", "abcdef01-0000-4000-8000-000000000002"
	jwt, config := signedJWT(t, "web")
	dir := t.TempDir()
	expand := strings.NewReplacer("ROOTFILE", tempFile(t, root+"\n"), "ROOT", "-token="+root, "ACCESSOR", accessor, "SECRET", secret, "DATA", dataDir, "DIR", dir,
		"RULES", tempFile(t, "key_prefix \"app/\" { policy = \"write\" }\r\nsession_prefix \"\" { policy = \"write\" }"), "JWT", tempFile(t, jwt), "CONFIG", tempFile(t, config))
	for _, c := range []struct {
		line    string
		code    int
		pattern string
	}{
		{"acl bootstrap|ROOTFILE", 0, "\nSecretID:         " + root + "\n(.*\n)+Policies:\n   0+-0+-0+-0+-0+1 - global-management\n\n$"},
		{"acl bootstrap", 1, `^Failed ACL bootstrapping: Unexpected response code: 403 .*reset index: \d+.*\nhint: .*-reset`},
		{"acl token list|-token=anonymous", 1, "403 .*Permission denied"},
		{"acl set-agent-token|ROOT|agent|@ROOTFILE", 0, `^ACL token "agent" set successfully\n$`},
		{"acl set-agent-token|ROOT|SECRET|agent", 1, "^Unknown token type\n$"},

		{"acl policy create|ROOT", 1, "^Missing required '-name' flag\n$"},
		{"acl policy create|ROOT|-name=bad|-rules=-", 1, "^Failed to create new policy: "},
		{"acl policy create|ROOT|-name=app|-rules=@RULES|-description=d|-meta", 0, "\nName:         app\nDescription:  d\nDatacenters:  \nHash: +[0-9a-f]{64}\n(.*\n){2}Rules:\nkey_prefix .*}\nsession"},
		{"acl policy create|ROOT|-name=other|-valid-datacenter=dc2|-description=d|-format=json", 0, `\n    "Name": "other",\n`},
		{"acl policy update|ROOT|-name=app|-description=e", 0, "Description:  e\n.*\nRules:\nkey_prefix"},
		{"acl policy update|ROOT|-name=other|-no-merge", 0, "Description:  \nDatacenters:  \n"},
		{"acl policy read|ROOT|-id=00000000", 1, "not unique"},
		{"acl policy read|ROOT|-name=none", 1, "No such policy with name none"},
		{"acl policy list|ROOT", 0, "(?m)^app:\n   ID:           "},

		{"acl role create|ROOT|-name=r|-service-identity=db:dc1,dc2", 0, `Service Identities:\n   db \(Datacenters: dc1, dc2\)\n\n$`},
		{"acl role update|ROOT|-name=r|-policy-name=other|-templated-policy=builtin/dns", 0, "- other\nService Identities:\n.*\nTemplated Policies:\n   builtin/dns\n"},
		{"acl role update|ROOT|-name=r|-no-merge|-node-identity=n1:dc1", 0, `Description:  \nNode Identities:\n   n1 \(Datacenter: dc1\)\n\n$`},

		{"acl token create|ROOT", 1, "^Cannot create a token without"},
		{"acl token create|ROOT|-node-identity=n1", 1, "expected NAME:DATACENTER"},
		{"acl token create|ROOT|-policy-name=app|-var=name:a", 1, "-var requires"},
		{"acl token create|ROOT|-accessor=ACCESSOR|-secret=SECRET|-policy-name=other|-expires-ttl=1h|-templated-policy=builtin/service|-var=name:api", 0, "Expiration Time:  .*\n(.*\n)+      Name: api\n"},
		{"acl token update|ROOT|-id=abcdef01|-policy-name=app|-append-role-name=r", 0, "Expiration Time: .*\nPolicies:\n.* - app\nRoles:\n.* - r\nTemplated"},
		{"acl token update|ROOT|-id=abcdef01|-policy-name=app|-append-policy-name=other", 1, "^Cannot combine"},
		{"acl token update|ROOT|-id=abcdef01|-merge-policies|-policy-name=other", 0, "- app\n.* - other\n"},
		{"acl token read|ROOT|-accessor-id=ACCESSOR|-expanded", 0, `Policy Name: app\n(.*\n)+\t\t\tkey_prefix(.*\n)+\t\t\tservice "api"(.*\n)+\tRole Name: r\n(.*\n)+\t+node "n1"(.*\n)+Default Policy: deny`},
		{"acl token read|-token=SECRET|-self", 0, "^AccessorID:       " + accessor},
		{"acl token clone|ROOT|-id=ACCESSOR|-description=copy", 0, "Description:      copy\n(.*\n)+.* - app\n"},
		{"acl token update|ROOT|-id=ACCESSOR|-no-merge|-policy-name=app", 0, "Policies:\n.* - app\n\n$"},
		{"acl templated-policy list|ROOT", 0, "\nbuiltin/dns\n"},
		{"acl templated-policy read|ROOT|-name=builtin/node", 0, "-var name:NAME\n$"},
		{"acl templated-policy preview|ROOT|-name=builtin/node|-var=name:n2", 0, `node "n2"`},

		// lock and watch work with a token that cannot read the agent.
		{"watch|ROOT|-type=checks|grep -q serfHealth && exit 7; true", 1, "exit status 7"},
		{"lock|-token=SECRET|app/lock|echo $CONSUL_HTTP_TOKEN", 0, "^" + secret + "\n$"},
		{"watch|-token=SECRET|-type=key|-key=app/a|echo $CONSUL_HTTP_TOKEN; false", 1, "^" + secret + "\n"},
		{"lock|-token=SECRET|other|echo no", 1, "^Lock acquisition failed: .*403"},

		{"acl auth-method create|ROOT|-name=ci|-type=jwt|-config=[]", 1, "^Error parsing JSON"},
		{"acl auth-method create|ROOT|-name=ci|-type=jwt|-config=@CONFIG", 0, "^Name:          ci\nType:          jwt\n"},
		{"acl auth-method update|ROOT|-name=ci|-max-token-ttl=1h", 0, `MaxTokenTTL:   1h0m0s\n(.*\n)*Config:\n\{\n  "ClaimMappings"`},
		{"acl auth-method read|ROOT|-name=none", 1, `^Auth method not found with name "none"\n$`},
		{"login|-method=ci|-bearer-token-file=JWT|-token-sink-file=DIR/sink", 1, "^Error logging in: .*403"},
		{"acl binding-rule create|ROOT|-method=ci|-bind-type=templated-policy|-bind-name=builtin/service|-bind-vars=name=${value.app}", 0, `BindVars:     Name=\$\{value.app\}\n`},
		{"acl binding-rule list|ROOT|-method=ci", 0, "   AuthMethod:   ci\n"},
		{"login|-token-file=DIR/sink|-method=ci|-bearer-token-file=JWT|-token-sink-file=DIR/sink|-meta=a=b", 0, "^$"},
		{"acl token read|-token-file=DIR/sink|-self", 0, "Auth Method:      ci\n(.*\n)+      Name: web\n"},

		{"snapshot save|ROOT|DIR/snap", 0, "^Saved and verified"},
		{"snapshot inspect|DIR/snap", 0, "ACL tokens +5\nACL policies +4\nACL roles +1\nACL auth methods +1\nACL binding rules +1\n$"},
		{"logout|-token-file=DIR/sink", 0, "^$"},
		{"acl role delete|ROOT|-name=r", 0, `^Role ".*" deleted successfully\n$`},
		{"snapshot restore|-token=SECRET|DIR/snap", 1, "403"},
		{"snapshot restore|ROOT|DIR/snap", 0, "deleted in this cluster: 1\nRestored snapshot\n$"},
		{"acl role read|ROOT|-name=r", 0, "Node Identities"},
		{"acl token read|-token-file=DIR/sink|-self", 1, "ACL not found"},
		{"snapshot restore|ROOT|../../consul/consulfile/testdata/consul-1.14.11.snap", 0, "tokens, policies and roles were kept\n"},
		{"kv put|-token=SECRET|app/a|1", 0, "^Success"},

		{"acl bootstrap|-reset", 1, "must be used together"},
		{"acl bootstrap|-reset|-data-dir=DIR", 1, "\nhint: -data-dir must be"},
		{"acl bootstrap|-reset|-data-dir=DATA|-format=json", 0, `"SecretID": "`},
		{"acl bootstrap", 1, "no longer allowed"},
	} {
		a.expect(t, expand.Replace(c.line), c.code, c.pattern)
	}
	if left, _ := os.ReadDir(dir); len(left) != 2 {
		t.Errorf("expected only the sink and the snapshot: %v", left)
	}
	if info, err := os.Stat(filepath.Join(dir, "sink")); err != nil || info.Mode() != 0o600 {
		t.Errorf("the sink: %v, %v", info, err)
	}
}
