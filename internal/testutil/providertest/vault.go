package providertest

import (
	"bytes"
	"crypto/fips140"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// VaultPolicy is the policy of the token in Vault.TokenFile, which Vault stores as "holdfast".
const VaultPolicy = `path "transit/encrypt/holdfast" { capabilities = ["update"] }
path "transit/decrypt/holdfast" { capabilities = ["update"] }`

// Vault is a Vault server with file storage, TLS and the transit key transit/holdfast. It has the
// additional methods Pause and Resume.
type Vault struct {
	external
	Address   string // HOST:PORT of the TLS listener
	TokenFile string // contains a periodic token with VaultPolicy
	CAFile    string // verifies the TLS listener

	plain           string // HOST:PORT of the plaintext listener
	root, unsealKey string
	backup          any // the original key while WrongKey is in effect
}

// StartVault starts, initializes and unseals the Vault that $VAULT names, or the vault on the PATH.
func StartVault(t testkit.TB) *Vault {
	t.Helper()
	v := &Vault{t: t, path: program(t, "vault", "VAULT"), dir: testkit.TempDir(t)}
	v.Address, v.plain = fmt.Sprint("127.0.0.1:", testkit.FreePort(t)), fmt.Sprint("127.0.0.1:", testkit.FreePort(t))
	v.TokenFile, v.CAFile = filepath.Join(v.dir, "token"), filepath.Join(v.dir, "ca.pem")
	ca := testca.New(t, "vault CA")
	server := ca.Issue("vault")
	testkit.Check(t, os.WriteFile(v.CAFile, ca.CertPEM(), 0o600))
	testkit.Check(t, os.WriteFile(filepath.Join(v.dir, "vault.hcl"), fmt.Appendf(nil, `disable_mlock = true
storage "file" { path = %q }
listener "tcp" {
  address = %q
  tls_cert_file = %q
  tls_key_file = %q
}
listener "tcp" {
  address = %q
  tls_disable = true
}
`, filepath.Join(v.dir, "data"), v.Address, server.CertFile(), server.KeyFile(), v.plain), 0o600))
	v.Start()
	v.Do("POST", "sys/mounts/transit", map[string]any{"type": "transit"})
	v.createKey()
	v.Do("PUT", "sys/policy/holdfast", map[string]any{"policy": VaultPolicy})
	v.NewToken(map[string]any{"policies": []string{"holdfast"}, "period": "24h"})
	return v
}

// Location returns the KEK location. Append further options with "&".
//
// In FIPS 140 mode, the location uses plain HTTP on the loopback interface, because Vault 1.1
// supports neither TLS 1.3 nor the extended master secret of TLS 1.2.
func (v *Vault) Location() string {
	if fips140.Enabled() {
		return "transit:http://" + v.plain + "/transit/holdfast?token-file=" + v.TokenFile
	}
	return "transit:https://" + v.Address + "/transit/holdfast?token-file=" + v.TokenFile + "&ca-file=" + v.CAFile
}

// Start starts and unseals Vault, unless it is running.
func (v *Vault) Start() {
	v.t.Helper()
	if v.process.Running() {
		return
	}
	v.process = testkit.Spawn(v.t, exec.Command(v.path, "server", "-config", filepath.Join(v.dir, "vault.hcl")))
	v.process.Eventually("Vault responds", func() error {
		_, err := v.request("GET", "sys/seal-status", nil)
		return err
	})
	if v.root == "" {
		r := v.Do("PUT", "sys/init", map[string]any{"secret_shares": 1, "secret_threshold": 1})
		v.root, v.unsealKey = r["root_token"].(string), r["keys"].([]any)[0].(string)
	}
	v.Unseal()
}

// Stop stops Vault. It seals Vault first, which waits for requests in progress, because the file
// storage loses an entry if Vault is killed during a write such as the renewal of a token.
func (v *Vault) Stop() {
	if v.process.Running() && suspend(v.process.Cmd.Process, false) == nil {
		_, _ = v.request("PUT", "sys/seal", nil) // It fails if Vault is already sealed.
	}
	v.process.Kill()
}

// Seal seals the running Vault.
func (v *Vault) Seal() { v.Do("PUT", "sys/seal", nil) }

// Unseal reverses Seal.
func (v *Vault) Unseal() {
	v.t.Helper()
	v.Do("PUT", "sys/unseal", map[string]any{"key": v.unsealKey})
	v.process.Eventually("Vault is unsealed", func() error {
		_, err := v.request("GET", "sys/mounts", nil)
		return err
	})
}

// NewToken creates a token with the given parameters, writes it to TokenFile and returns it.
func (v *Vault) NewToken(parameters map[string]any) string {
	v.t.Helper()
	token := v.Do("POST", "auth/token/create", parameters)["auth"].(map[string]any)["client_token"].(string)
	testkit.Check(v.t, os.WriteFile(v.TokenFile+".new", []byte(token+"\n"), 0o600))
	testkit.Check(v.t, os.Rename(v.TokenFile+".new", v.TokenFile))
	return token
}

// Rotate creates a new version of the key.
func (v *Vault) Rotate() { v.Do("POST", "transit/keys/holdfast/rotate", nil) }

// MinDecryptionVersion disables the versions of the key below the given version.
func (v *Vault) MinDecryptionVersion(version int) {
	v.Do("POST", "transit/keys/holdfast/config", map[string]any{"min_decryption_version": version})
}

func (v *Vault) createKey() {
	v.Do("POST", "transit/keys/holdfast", map[string]any{"exportable": true, "allow_plaintext_backup": true})
	v.Do("POST", "transit/keys/holdfast/config", map[string]any{"deletion_allowed": true})
}

// WrongKey replaces the key with an unrelated key of the same name. WrongKey(false) restores the
// original key. The calls must alternate.
func (v *Vault) WrongKey(on bool) {
	v.t.Helper()
	if on {
		v.backup = v.Do("GET", "transit/backup/holdfast", nil)["data"].(map[string]any)["backup"]
	}
	v.Do("DELETE", "transit/keys/holdfast", nil)
	if on {
		v.createKey()
	} else {
		v.Do("POST", "transit/restore/holdfast", map[string]any{"backup": v.backup})
	}
}

// Do sends a request for /v1/path with the root token, and returns the decoded response. It fails
// the test if the request fails.
func (v *Vault) Do(method, path string, body map[string]any) map[string]any {
	v.t.Helper()
	r, err := v.request(method, path, body)
	testkit.Check(v.t, err)
	return r
}

func (v *Vault) request(method, path string, body map[string]any) (map[string]any, error) {
	text, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequest(method, "http://"+v.plain+"/v1/"+path, bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	request.Header.Set("X-Vault-Token", v.root)
	request.Close = true
	response, err := (&http.Client{Timeout: time.Minute}).Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	var result map[string]any
	if err := json.NewDecoder(response.Body).Decode(&result); err != nil && err != io.EOF {
		return nil, err
	}
	if response.StatusCode >= 300 {
		return nil, fmt.Errorf("%s %s: %s: %v", method, path, response.Status, result["errors"])
	}
	return result, nil
}
