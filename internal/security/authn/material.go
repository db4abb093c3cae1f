package authn

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
)

// material is a consistent, immutable snapshot of certificates, trust anchors and CRLs.
type material struct {
	server, client []tls.Certificate // at most one each
	previous       []tls.Certificate // see Issued.Previous
	anchors        *x509.CertPool    // CAs that verify clients; nil if clients need no certificate
	anchorCerts    []*x509.Certificate
	roots          *x509.CertPool      // CAs that verify servers; nil means the system roots
	rootCerts      []*x509.Certificate // certificates from RootsFile
	roles          map[string]policy.Role
	crls           *revocations
	issued         *Issued
	memberIssuers  *x509.CertPool // current and retired member issuers, for pinned keys
}

// fileGroup is a group of files that are loaded together. File sizes and modification times are
// recorded only after a successful load, so a failed load is retried on every check.
type fileGroup struct {
	what  string // name of the setting, for messages
	files []string
	load  func(into *material) error

	seen      []os.FileInfo
	stable    bool   // the files were old enough when read that equal stamps imply equal content
	lastError string // the last failure that was logged
}

// stat returns the stamps of p's files and reports whether they have changed since the last
// successful load.
func (p *fileGroup) stat() (marks []os.FileInfo, changed bool, err error) {
	var names []string
	for _, name := range p.files {
		files, err := filesOf(name)
		if err != nil {
			return nil, true, err
		}
		names = append(names, files...)
	}
	for _, name := range names {
		info, err := os.Stat(name)
		if err != nil {
			return nil, true, err
		}
		marks = append(marks, info)
	}
	return marks, !p.stable || !slices.EqualFunc(marks, p.seen, sameStamp), nil
}

// sameStamp reports whether a and b describe one file with the same size and modification time.
func sameStamp(a, b os.FileInfo) bool {
	return a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size() && os.SameFile(a, b)
}

// read loads p's files into m if they have changed. On error, m is unchanged.
func (p *fileGroup) read(m *material, now time.Time) (changed bool, err error) {
	marks, changed, err := p.stat()
	if err != nil || !changed {
		return false, err
	}
	next := *m
	if err := p.load(&next); err != nil {
		return false, fmt.Errorf("%s: %w", p.what, err)
	}
	*m, p.seen, p.stable = next, marks, true
	for _, f := range marks {
		if d := now.Sub(f.ModTime()); d < 2*time.Second && d > -2*time.Second {
			p.stable = false // a second write within one tick of the file system's clock would have the same time
		}
	}
	return true, nil
}

// loadPair reads a certificate chain and its key.
func loadPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := userfile.ReadFile(certFile, pemfile.MaxSize)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := userfile.ReadFile(keyFile, pemfile.MaxSize)
	if err != nil {
		return tls.Certificate{}, err
	}
	pair, err := pemfile.KeyPair(cert, key)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("%s with %s: %w", certFile, keyFile, err)
	}
	return pair, nil
}

// loadAnchors reads the CA bundles.
func loadAnchors(files []string, m *material) error {
	var all []*x509.Certificate
	for _, file := range files {
		certs, err := readCAs(file)
		if err != nil {
			return err
		}
		all = append(all, certs...)
	}
	m.setAnchors(all)
	m.roots = m.anchors
	return nil
}

func readAnchors(file string) ([]*x509.Certificate, error) {
	data, err := userfile.ReadFile(file, pemfile.MaxSize)
	if err != nil {
		return nil, err
	}
	certificates, err := certs.ParseCertificates(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return certificates, nil
}

func poolOf(certs []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certs {
		pool.AddCert(c)
	}
	return pool
}

// chainOf parses a pair's chain again, because tls.X509KeyPair keeps only the parsed leaf.
func chainOf(pair tls.Certificate) (out []*x509.Certificate) {
	for _, der := range pair.Certificate {
		if c, err := pemfile.ParseCertificate(der); err == nil {
			out = append(out, c)
		}
	}
	return out
}

func (m *material) setAnchors(certs []*x509.Certificate) {
	m.anchorCerts, m.anchors = certs, poolOf(certs)
}

// loadRevocations reads the CRL file. A loaded CRL is never replaced by an older CRL.
func loadRevocations(file string, m *material) (notes []string, err error) {
	data, err := userfile.ReadFile(file, pemfile.MaxSize)
	if err != nil {
		return nil, err
	}
	next, err := parseRevocations(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	m.crls, notes = mergeNewer(m.crls, next, m.anchorCerts)
	return notes, nil
}

// issuedMaterial builds the material of an issued identity.
func issuedMaterial(i *Issued) (*material, error) {
	m := &material{issued: i, roles: map[string]policy.Role{}}
	var err error
	if m.server, err = certificateOf(i.Server); err != nil {
		return nil, fmt.Errorf("issued server certificate: %w", err)
	}
	if m.client, err = certificateOf(i.Client); err != nil {
		return nil, fmt.Errorf("issued client certificate: %w", err)
	}
	if m.previous, err = certificateOf(i.Previous); err != nil {
		return nil, fmt.Errorf("issued certificate of the previous root: %w", err)
	}
	var accepted, roots []*x509.Certificate
	m.memberIssuers = poolOf(i.Retired)
	for _, iss := range i.Issuers {
		key := certs.KeyDigest(iss.Certificate)
		if r, known := m.roles[key]; known && r != iss.Role {
			return nil, errors.New("the same issuer key is used for two roles")
		}
		m.roles[key] = iss.Role
		accepted = append(accepted, iss.Certificate)
		if iss.Role == policy.RoleMember {
			m.memberIssuers.AddCert(iss.Certificate)
			roots = append(roots, iss.Certificate)
		}
	}
	if !i.NoClientCert {
		m.setAnchors(accepted)
	}
	m.roots = poolOf(roots) // never use the system roots
	return m, nil
}

func certificateOf(p Pair) ([]tls.Certificate, error) {
	if len(p.Chain) == 0 {
		return nil, nil
	}
	pub, ok := p.Chain[0].PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	if !ok || p.Key == nil || !pub.Equal(p.Key.Public()) {
		return nil, errors.New("the key does not match the certificate")
	}
	c := tls.Certificate{PrivateKey: p.Key, Leaf: p.Chain[0]}
	for _, cert := range p.Chain {
		c.Certificate = append(c.Certificate, cert.Raw)
	}
	return []tls.Certificate{c}, nil
}
