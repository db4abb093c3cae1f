package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testca"
)

// issue makes a certificate of one of the cluster's own issuers and returns it as a client would load it.
func (s *testCluster) issue(authority, name string) (*tls.Config, *x509.Certificate) {
	s.t.Helper()
	dir := fmt.Sprintf("%s-%s-%d", authority, name, time.Now().UnixNano())
	s.Must("ca", "issue", authority, "--name", name, "--out", dir)
	conf := loadIdentity(s.t, s.Path(dir))
	return conf, conf.Certificates[0].Leaf
}

// loadIdentity reads a directory that `holdfast cert issue` has written.
func loadIdentity(t *testing.T, dir string) *tls.Config {
	t.Helper()
	conf, err := testca.LoadTLS(filepath.Join(dir, "ca.pem"), filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"))
	check(t, err)
	conf.MinVersion = tls.VersionTLS13
	return conf
}

// openssl runs the real openssl in the cluster's directory.
func (s *testCluster) openssl(args ...string) (string, error) {
	cmd := exec.Command("openssl", args...)
	cmd.Dir = s.Dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (s *testCluster) mustOpenssl(args ...string) string {
	s.t.Helper()
	out, err := s.openssl(args...)
	if err != nil {
		s.t.Fatalf("openssl %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}
