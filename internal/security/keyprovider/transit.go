package keyprovider

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/seal"
)

// noKeyType is sent as the type of the key to create. Vault creates a missing key during encryption
// if the token allows it. An unknown type makes that fail, and is ignored if the key exists.
const noKeyType = "existing-key-only"

var (
	transitCiphertext = regexp.MustCompile(`^vault:v([0-9]{1,10}):[A-Za-z0-9+/=]+$`)
	transitPath       = regexp.MustCompile(`^\w[\w.@+-]*(/\w[\w.@+-]*)*$`)
)

// otherStorage lists the storage backends of Vault and OpenBao that Holdfast cannot provide.
var otherStorage = []string{
	"aerospike", "alicloudoss", "azure", "cassandra", "cockroachdb", "couchdb", "dynamodb", "file", "foundationdb", "gcs",
	"inmem", "inmem_ha", "manta", "mssql", "mysql", "oci", "postgresql", "raft", "s3", "spanner", "swift", "zookeeper",
}

// transit uses a key in the transit secrets engine of Vault or OpenBao.
type transit struct {
	server     *vaultServer
	mount, key string
	elsewhere  bool // The user states that the server does not store its data in this cluster.
}

func parseTransit(text string) (*provider, error) {
	const syntax = "write transit:https://HOST:PORT/MOUNT/KEY, or transit:unix:///PATH?key=MOUNT/KEY for a local agent"
	l, err := parseLocation(text, defaultTimeout, "token-file", "ca-file", "cert-file", "key-file", "namespace", "storage", "key")
	if err != nil {
		return nil, err
	}
	o := l.options
	s := &vaultServer{
		tokenFile: o["token-file"], namespace: strings.Trim(o["namespace"], "/"),
		tls: authn.Outbound{CAFile: o["ca-file"], CertFile: o["cert-file"], KeyFile: o["key-file"]},
	}
	var where, keyPath string
	if socket, ok := localPath(l.target); ok && strings.HasPrefix(l.target, "unix:") {
		s.socket, s.base = socket, url.URL{Scheme: "http", Host: "localhost"}
		keyPath = strings.Trim(o["key"], "/")
		where = "unix://" + socket + "?key=" + keyPath
	} else {
		u, err := url.Parse(l.target)
		switch {
		case err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Hostname() == "" || u.Fragment != "" || userfile.CheckHost(u.Host) != nil:
			return nil, invalid(syntax, "the server's URL is invalid")
		case u.User != nil:
			return nil, invalid("store the token in a file, and specify the option token-file", "the URL contains credentials")
		case u.Scheme == "http" && !isLoopback(u.Hostname()):
			return nil, invalid("use https", "plain HTTP is allowed only to a loopback address")
		case o["key"] != "":
			return nil, invalid(syntax, "the option key applies only to a Unix socket")
		}
		s.base, keyPath = url.URL{Scheme: u.Scheme, Host: strings.ToLower(u.Host)}, strings.Trim(u.Path, "/")
		where = s.base.String() + "/" + keyPath
	}
	slash := strings.LastIndex(keyPath, "/")
	switch {
	case slash < 0 || !transitPath.MatchString(keyPath):
		return nil, invalid(syntax, "the mount or the key name is missing or invalid")
	case strings.HasPrefix(keyPath, "v1/"):
		return nil, invalid("write only the mount and the key, such as /transit/holdfast", "the path begins with /v1/")
	case s.namespace != "" && !transitPath.MatchString(s.namespace):
		return nil, invalid("specify a path such as namespace=team/a", "the namespace is invalid")
	case o["storage"] != "" && o["storage"] != "elsewhere":
		return nil, invalid("write storage=elsewhere, or omit the option", "the option storage has an unknown value")
	case (s.tls.CertFile == "") != (s.tls.KeyFile == ""):
		return nil, invalid("specify both cert-file and key-file", "the client certificate is incomplete")
	case s.base.Scheme == "http" && (s.tls.CAFile != "" || s.tls.CertFile != ""):
		return nil, invalid("use https, or remove ca-file, cert-file and key-file", "the TLS options require https")
	}
	if s.namespace != "" && s.socket != "" {
		where += "&namespace=" + s.namespace
	} else if s.namespace != "" {
		where += "?namespace=" + s.namespace
	}
	t := &transit{server: s, mount: keyPath[:slash], key: keyPath[slash+1:], elsewhere: o["storage"] != ""}
	return &provider{backend: t, kind: seal.WrapTransit, id: keyID("transit:" + where), name: "transit key " + where, timeout: l.timeout}, nil
}

func (t *transit) post(ctx context.Context, operation string, body map[string]string) (vaultResponse, error) {
	return t.server.post(ctx, t.mount+"/"+operation+"/"+t.key, body)
}

func (t *transit) encrypt(ctx context.Context, key []byte) ([]byte, error) {
	r, err := t.post(ctx, "encrypt", map[string]string{"plaintext": base64.StdEncoding.EncodeToString(key), "type": noKeyType})
	if err != nil {
		return nil, err
	}
	missing := r.missingKey() || r.status == http.StatusBadRequest && strings.Contains(r.message(), noKeyType)
	if r.status == http.StatusForbidden {
		// Encryption with a missing key is denied as an attempt to create the key. Decryption
		// reveals whether that was the reason.
		d, err := t.post(ctx, "decrypt", map[string]string{"ciphertext": "vault:v1:AAAA"})
		missing = err == nil && d.missingKey()
	}
	switch {
	case missing:
		return nil, unavailable(fmt.Sprintf("check the key's name; to create a key, run `vault write -f %s/keys/%s`", t.mount, t.key), "the key does not exist")
	case r.status != http.StatusOK:
		return nil, t.failure("encrypt", r)
	case !transitCiphertext.MatchString(r.Data.Ciphertext):
		return nil, unavailable(hintVaultAddress, "the response contains no valid ciphertext")
	}
	return []byte(r.Data.Ciphertext), nil
}

// parseKeyVersion returns the version of the key that produced a ciphertext.
func parseKeyVersion(blob []byte) (string, error) {
	m := transitCiphertext.FindSubmatch(blob)
	if m == nil {
		return "", corrupt("the stored ciphertext is malformed")
	}
	return string(m[1]), nil
}

func (t *transit) decrypt(ctx context.Context, blob []byte) ([]byte, error) {
	version, err := parseKeyVersion(blob)
	if err != nil {
		return nil, err
	}
	r, err := t.post(ctx, "decrypt", map[string]string{"ciphertext": string(blob)})
	switch {
	case err != nil:
		return nil, err
	case r.missingKey(): // The server is unsealed and has accepted the token.
		return nil, wrongKey("check the key's name, restore the key from a backup of the server, or open the directory with a recovery code; a new key with the same name cannot decrypt the slot",
			"the key does not exist, and the slot needs its version %s", version)
	case r.status == http.StatusBadRequest:
		return nil, refusal{
			hint: fmt.Sprintf("lower min_decryption_version to %s in %s/keys/%s/config; if the key was replaced, restore the original key or open the directory with a recovery code", version, t.mount, t.key),
			text: fmt.Sprintf("it cannot decrypt with version %s of the key: %s", version, r.message()),
		}
	case r.status != http.StatusOK:
		return nil, t.failure("decrypt", r)
	case len(r.Data.Plaintext) == 0:
		return nil, unavailable(hintVaultAddress, "the response contains no plaintext")
	}
	return r.Data.Plaintext, nil
}

func (t *transit) failure(operation string, r vaultResponse) error {
	hint := "check the server's health and log"
	switch r.status {
	case http.StatusUnauthorized, http.StatusForbidden:
		hint = fmt.Sprintf("supply a token that has not expired, is valid from this host's address, and has the capability update on %s/%s/%s", t.mount, operation, t.key)
	case http.StatusNotFound:
		hint = fmt.Sprintf("check the namespace, and that a transit engine is mounted at %s", t.mount)
	case http.StatusServiceUnavailable:
		hint = "unseal the server, and check that its cluster has an active node"
	}
	if name := t.server.ignoredNamespace(); name != "" {
		hint += "; " + name + " is set but ignored, so specify the option namespace in the key location"
	}
	return unavailable(hint, "the request to %s failed with HTTP status %d: %s", operation, r.status, r.message())
}

// current encrypts a random key to learn the current version, because the token need not have
// permission to read the key's metadata.
func (t *transit) current(ctx context.Context, blob []byte) (bool, error) {
	used, err := parseKeyVersion(blob)
	if err != nil {
		return false, err
	}
	fresh, err := t.encrypt(ctx, seal.RandomKey())
	if err != nil {
		return false, err
	}
	latest, err := parseKeyVersion(fresh)
	return used == latest, err
}

func (t *transit) dependencies(ctx context.Context) (Dependencies, error) {
	var d Dependencies
	if t.server.socket == "" {
		d.Host = t.server.base.Hostname()
	}
	if t.elsewhere {
		return d, nil
	}
	r, err := t.server.send(ctx, http.MethodGet, "sys/seal-status", http.Header{}, nil)
	switch {
	case err != nil:
		return Dependencies{}, err
	case r.status >= http.StatusInternalServerError || r.status == http.StatusTooManyRequests:
		return Dependencies{}, t.failure("sys/seal-status", r)
	case r.StorageType == "etcd" || r.StorageType == "consul":
		d.Stores = []string{r.StorageType}
	case !slices.Contains(otherStorage, r.StorageType):
		d.Stores = []string{"etcd", "consul"}
	}
	return d, nil
}
