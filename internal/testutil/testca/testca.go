// Package testca creates the certificates and CRLs of a CA that is not Holdfast's. It imports none
// of Holdfast's certificate code, so a bug in that code cannot hide itself in a test.
package testca

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Pair is a certificate and its private key.
type Pair struct {
	Cert *x509.Certificate
	Key  crypto.Signer

	t       testkit.TB
	written sync.Once
	dir     string
}

// New returns a root CA that is valid for a day. Each edit may change the template.
func New(t testkit.TB, name string, edits ...func(*x509.Certificate)) *Pair {
	t.Helper()
	return Sign(t, template(name, AsCA, edits), nil, nil)
}

// Issue returns a certificate for clients and for servers on the loopback interface.
func (p *Pair) Issue(name string, edits ...func(*x509.Certificate)) *Pair {
	p.t.Helper()
	return Sign(p.t, template(name, asLeaf, edits), nil, p)
}

// AsCA is an edit that makes Issue return an intermediate CA.
func AsCA(c *x509.Certificate) {
	c.IsCA, c.BasicConstraintsValid, c.KeyUsage = true, true, x509.KeyUsageCertSign|x509.KeyUsageCRLSign
	c.ExtKeyUsage, c.DNSNames, c.IPAddresses = nil, nil, nil
}

func asLeaf(c *x509.Certificate) {
	c.KeyUsage = x509.KeyUsageDigitalSignature
	c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	c.DNSNames, c.IPAddresses = []string{"localhost"}, []net.IP{net.IPv4(127, 0, 0, 1)}
}

func template(name string, kind func(*x509.Certificate), edits []func(*x509.Certificate)) *x509.Certificate {
	c := &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour)}
	kind(c)
	for _, edit := range edits {
		edit(c)
	}
	return c
}

// Sign signs template as it is. A nil key selects a new key, a nil issuer makes the certificate
// self-signed, and a missing serial number is random.
func Sign(t testkit.TB, template *x509.Certificate, key crypto.Signer, issuer *Pair) *Pair {
	t.Helper()
	if key == nil {
		key = NewKey(t)
	}
	if issuer == nil {
		issuer = &Pair{Cert: template, Key: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Cert, key.Public(), issuer.Key)
	testkit.Check(t, err)
	cert, err := x509.ParseCertificate(der)
	testkit.Check(t, err)
	return &Pair{Cert: cert, Key: key, t: t}
}

// NewKey returns a P-256 key.
func NewKey(t testkit.TB) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	testkit.Check(t, err)
	return key
}

// CRL returns a DER-encoded CRL that is valid for an hour.
func (p *Pair) CRL(revoked ...*Pair) []byte {
	p.t.Helper()
	now := time.Now()
	list := &x509.RevocationList{Number: big.NewInt(now.UnixNano()), ThisUpdate: now.Add(-time.Minute), NextUpdate: now.Add(time.Hour)}
	for _, r := range revoked {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: r.Cert.SerialNumber, RevocationTime: list.ThisUpdate})
	}
	der, err := x509.CreateRevocationList(rand.Reader, list, p.Cert, p.Key)
	testkit.Check(p.t, err)
	return der
}

// CertPEM returns the certificate.
func (p *Pair) CertPEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.Cert.Raw})
}

// KeyPEM returns the key in PKCS #8.
func (p *Pair) KeyPEM() []byte {
	der, err := x509.MarshalPKCS8PrivateKey(p.Key)
	testkit.Check(p.t, err)
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
}

// Write writes the certificate and the key to the given files.
func (p *Pair) Write(certFile, keyFile string) {
	p.t.Helper()
	testkit.Check(p.t, os.WriteFile(certFile, p.CertPEM(), 0o644))
	testkit.Check(p.t, os.WriteFile(keyFile, p.KeyPEM(), 0o600))
}

// CertFile returns a temporary file that contains the certificate.
func (p *Pair) CertFile() string { return p.file("cert.pem") }

// KeyFile returns a temporary file that contains the key.
func (p *Pair) KeyFile() string { return p.file("key.pem") }

func (p *Pair) file(name string) string {
	p.written.Do(func() {
		p.dir = testkit.TempDir(p.t)
		p.Write(filepath.Join(p.dir, "cert.pem"), filepath.Join(p.dir, "key.pem"))
	})
	return filepath.Join(p.dir, name)
}

// Pool returns a pool that contains only the certificate.
func (p *Pair) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(p.Cert)
	return pool
}

// TLS returns the pair for use in a tls.Config.
func (p *Pair) TLS() tls.Certificate {
	return tls.Certificate{Certificate: [][]byte{p.Cert.Raw}, PrivateKey: p.Key, Leaf: p.Cert}
}

// ClientTLS returns a configuration that presents the pair and trusts root.
func (p *Pair) ClientTLS(root *Pair) *tls.Config {
	return &tls.Config{Certificates: []tls.Certificate{p.TLS()}, RootCAs: root.Pool()}
}

// LoadTLS returns a client's configuration from PEM files.
func LoadTLS(caFile, certFile, keyFile string) (*tls.Config, error) {
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	roots, err := os.ReadFile(caFile)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(roots)
	return &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: pool}, nil
}
