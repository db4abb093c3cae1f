package cli

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
)

// recorder is a server that acts as a member: it records requests and refuses them.
type recorder struct {
	*httptest.Server
	mu   sync.Mutex
	seen []string
}

func newRecorder(t *testing.T) *recorder {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	r := &recorder{}
	r.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		body, err := io.ReadAll(req.Body)
		if err != nil {
			t.Error(err)
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.seen = append(r.seen, string(body))
		http.Error(w, "no", http.StatusForbidden)
	}))
	t.Cleanup(r.Close)
	return r
}

// run runs a command against the recorder, which always fails. It returns the requests that the recorder got.
func (r *recorder) run(t *testing.T, args ...string) (asked []string, err error) {
	t.Helper()
	cmd := newRoot("")
	cmd.SetArgs(append(args, "--endpoints", r.URL))
	cmd.SetOut(io.Discard)
	cmd.SetErr(io.Discard)
	if err = cmd.ExecuteContext(t.Context()); err == nil {
		t.Errorf("%q: no error", args)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	asked, r.seen = r.seen, nil
	return asked, err
}

// TestNothingIsIssuedInVain: no certificate is requested that could not be stored, and a refusal leaves no files behind.
func TestNothingIsIssuedInVain(t *testing.T) {
	r, dir := newRecorder(t), t.TempDir()
	file, csr := filepath.Join(dir, "file"), filepath.Join(dir, "csr")
	for name, data := range map[string][]byte{file: nil, csr: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: []byte("x")})} {
		if err := os.WriteFile(name, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, args := range [][]string{
		{"cert", "issue", "web", "--name", "x", "--out"}, {"ca", "sign", "web", "--csr", csr, "--out"}, {"ca", "create", "web", "--mode", "external", "--csr-out"},
		{"kms", "enroll", "x", "--out"}, {"swarm", "bootstrap", "web", "--url", "https://x", "--dir"},
	} {
		asked, err := r.run(t, append(slices.Clone(args), filepath.Join(file, "below", "x"))...) // a file is no directory, for root neither
		if len(asked) > 0 || !strings.Contains(err.Error(), "not a directory") {
			t.Errorf("%q into a place that takes no files: asked %d times, %v", args, len(asked), err)
		}
		if asked, err := r.run(t, append(slices.Clone(args), filepath.Join(dir, "new"))...); len(asked) != 1 {
			t.Errorf("%q: asked %d times, %v", args, len(asked), err)
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) != 2 {
			t.Errorf("%q was refused and left %v behind (%v)", args, left, err)
		}
	}
}

// TestKeysStayHere: if a file also contains a private key, only the needed block is sent.
func TestKeysStayHere(t *testing.T) {
	r, dir := newRecorder(t), t.TempDir()
	signer, err := certs.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	k, err := certs.EncodeKey(signer)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, signer)
	if err != nil {
		t.Fatal(err)
	}
	root, err := certs.NewRoot(certs.Source{Now: time.Now(), Rand: rand.Reader}, signer, 1, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	key, cert, csr := string(k), string(certs.EncodeCertificates(root)), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
	for _, c := range []struct {
		args  []string
		data  string
		asked int
	}{
		{[]string{"ca", "sign", "web", "--csr"}, csr + key, 1},
		{[]string{"ca", "sign", "web", "--csr"}, key + csr, 1},
		{[]string{"ca", "sign", "web", "--csr"}, key, 0},
		{[]string{"ca", "accept", "web", "--cert"}, cert + key, 1},
		{[]string{"ca", "accept", "web", "--cert"}, key, 0},
		{[]string{"cert", "revoke", "web", "--cert"}, key + cert, 1},
	} {
		file := filepath.Join(dir, "file.pem")
		if err := os.WriteFile(file, []byte(c.data), 0o600); err != nil {
			t.Fatal(err)
		}
		asked, err := r.run(t, append(c.args, file)...)
		if len(asked) != c.asked || strings.Contains(strings.Join(asked, ""), "PRIVATE KEY") {
			t.Errorf("%q: sent %q (%v)", c.args, asked, err)
		}
	}
}
