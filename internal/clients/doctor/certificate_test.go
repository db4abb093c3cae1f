package doctor

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testca"
)

// certificate makes a self-signed one.
func certificate(t *testing.T, left, life time.Duration, names ...string) []byte {
	t.Helper()
	end := now.Add(left)
	c := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "a"}, NotBefore: end.Add(-life), NotAfter: end, DNSNames: names, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	return testca.Sign(t, c, nil, nil).CertPEM()
}

func TestCertificates(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	guide, err := os.ReadFile("testdata/guide.crt") // as the openssl guides for Consul make them: 1024 bits, SHA-1, one for all hosts
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name string
		data []byte
		want []string
	}{
		{"good", certificate(t, 300*day, 365*day, "a"), nil},
		{"ended", certificate(t, -day, 365*day, "a"), []string{"certificate-ended"}},
		{"ends soon", certificate(t, 20*day, 365*day, "a"), []string{"certificate-ends-soon"}},
		{"short-lived, as it should be", certificate(t, 2*day, 7*day, "a"), nil},
		{"without names", certificate(t, 300*day, 365*day), []string{"certificate-without-names"}},
		{"wildcard", certificate(t, 300*day, 365*day, "*.example.org"), []string{"certificate-wildcard"}},
		{"of a guide", guide, []string{"certificate-sha1", "certificate-short-key", "certificate-short-key", "certificate-wildcard"}},
		{"cut short", guide[:300], []string{"?"}},
	} {
		got := names(found(t, hostOf("etcd", fstest.MapFS{"a.crt": {Data: c.data}}, "a.crt")))
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, expected %v", c.name, got, c.want)
		}
	}
}

func names(list []string) (out []string) {
	for _, f := range list {
		name, _, _ := strings.Cut(f, " ")
		out = append(out, name)
	}
	return out
}

// TestHost looks at a whole host: the unit, its drop-in, the files that it names, and who may read the keys.
func TestHost(t *testing.T) {
	t.Parallel()
	guide, err := os.ReadFile("testdata/guide.crt")
	if err != nil {
		t.Fatal(err)
	}
	file := func(mode os.FileMode, text string) *fstest.MapFile {
		return &fstest.MapFile{Data: []byte(text), Mode: mode}
	}
	disk := fstest.MapFS{
		"usr/lib/systemd/system/etcd.service":       file(0o644, "[Service]\nEnvironmentFile=-/etc/etcd/etcd.conf\nExecStart=/usr/bin/etcd\n"),
		"etc/systemd/system/etcd.service.d/10.conf": file(0o644, "[Service]\nEnvironment=ETCD_LISTEN_PEER_URLS=http://10.0.0.1:2380\n"),
		"etc/etcd/etcd.conf":                        file(0o644, "ETCD_LISTEN_CLIENT_URLS=https://10.0.0.1:2379\nETCD_CERT_FILE=/etc/etcd/tls/s.crt\nETCD_KEY_FILE=/etc/etcd/tls/s.key\nETCD_CLIENT_CERT_AUTH=true\nETCD_TRUSTED_CA_FILE=/etc/etcd/ca.crt\n"),
		"etc/etcd/tls/s.crt":                        file(0o644, string(guide)),
		"etc/etcd/tls/s.key":                        file(0o644, "x"),
		"etc/etcd/closed/s.key":                     file(0o644, "x"),
		"etc/etcd/closed":                           &fstest.MapFile{Mode: os.ModeDir | 0o700},
		"etc/docker/daemon.json":                    file(0o644, `{"tlskey": "/etc/etcd/closed/s.key"}`),
		"etc/holdfast/sealing.key":                  file(0o644, "x"),
		"etc/consul.d/consul.hcl":                   file(0o644, "data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\nencrypt = \"qDOPBEr+/oUVeOFQOnVypxwDaHzLrD+lvjo5vCEBbZ0=\"\n"),
	}
	for system, want := range map[string][]string{
		"etcd":       {"certificate-sha1", "certificate-short-key", "certificate-short-key", "certificate-wildcard", "certificate-without-names", "etcd-peer-plaintext", "secret-readable"},
		"docker":     nil, // others do not get into the directory of the key
		"consul":     {"secret-readable"},
		"kubernetes": {"certificate-sha1", "certificate-short-key", "certificate-short-key", "certificate-wildcard", "certificate-without-names", "etcd-peer-plaintext", "secret-readable"},
		"holdfast":   {"secret-readable"},
	} {
		if got := names(found(t, hostOf(system, disk))); !slices.Equal(got, want) {
			t.Errorf("%s: %v, expected %v", system, got, want)
		}
	}
}
