package doctor

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/security/pemfile"
)

// certUsage is the purpose of a certificate.
type certUsage uint8

const (
	forServer certUsage = iota // clients verify its names
	forClient
	forTrust    // CA bundle
	forInferred // passed on the command line; the purpose is inferred from the certificate
)

func isDER(data []byte) bool { return len(data) > 4 && data[0] == 0x30 && data[1] >= 0x80 }

func isPEM(data []byte) bool { return bytes.Contains(data, []byte("-----BEGIN ")) || isDER(data) }

// checkKeyPair checks the certificate and key that a process uses.
func (x *audit) checkKeyPair(p *process, cert, key word, u certUsage) {
	if name, ok := x.locate(p, cert); ok {
		if data, ok := x.open(name); ok && !unresolved(string(data[:min(len(data), 16)])) {
			x.certificates(name, data, u)
		}
	}
	x.secret(p, key, "the private key")
}

// secret checks the permissions of a file that contains a secret.
func (x *audit) secret(p *process, file word, what string) {
	if name, ok := x.locate(p, file); ok {
		x.readable(location{file: name}, what)
	}
}

// readable reports a finding for a world-readable file. It skips relative paths, because file modes
// in a working copy may differ from those on a host.
func (x *audit) readable(at location, what string) {
	if _, inside := x.embedded[at.file]; inside || !filepath.IsAbs(at.file) || x.checked["mode of "+at.file] {
		return
	}
	x.checked["mode of "+at.file] = true
	info, err := x.stat(at.file)
	if err != nil || info.Mode().Perm()&0o004 == 0 {
		return
	}
	for dir := filepath.Dir(at.file); len(dir) >= len(x.o.Root); dir = filepath.Dir(dir) {
		if d, err := x.stat(dir); err == nil && d.Mode().Perm()&0o001 == 0 {
			return // other users cannot traverse this directory
		}
		if dir == filepath.Dir(dir) {
			break
		}
	}
	x.report.LookedAt = append(x.report.LookedAt, at.file)
	x.add("secret-readable", at, fmt.Sprintf("every user on this host can read %s (mode %04o)", what, info.Mode().Perm()), change("chmod o-rwx "+at.file))
}

// certificates checks the certificates in a file. The first certificate is the leaf, unless the
// file is a CA bundle.
func (x *audit) certificates(name string, data []byte, u certUsage) {
	if x.checked[name] {
		return
	}
	x.checked[name] = true
	x.outcomes++
	certs, err := pemfile.Certificates(data, pemfile.Known)
	if err != nil {
		x.addUnevaluated(notRead, location{file: name}, err.Error())
		return
	}
	lines := linesOfCertificates(data)
	for i, c := range certs {
		at := location{file: name}
		if i < len(lines) {
			at.line = lines[i]
		}
		x.strength(at, c)
		x.lifetime(at, c)
		if i == 0 && u != forTrust && !c.IsCA {
			x.names(at, c, u == forServer || u == forInferred && slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth))
		}
	}
}

func linesOfCertificates(data []byte) (lines []int) {
	blocks, err := pemfile.Parse(data)
	if err != nil {
		return nil
	}
	for _, b := range blocks {
		if b.Kind == pemfile.Certificate {
			lines = append(lines, b.Line)
		}
	}
	return lines
}

func subject(c *x509.Certificate) string {
	if c.Subject.CommonName != "" {
		return c.Subject.CommonName
	}
	if len(c.DNSNames) > 0 {
		return c.DNSNames[0]
	}
	return c.Subject.String()
}

func (x *audit) strength(at location, c *x509.Certificate) {
	switch c.SignatureAlgorithm {
	case x509.MD2WithRSA, x509.MD5WithRSA, x509.SHA1WithRSA, x509.DSAWithSHA1, x509.ECDSAWithSHA1:
		if !bytes.Equal(c.RawSubject, c.RawIssuer) { // the self-signature of a root is never verified
			x.add("certificate-sha1", at, fmt.Sprintf("the certificate for %s is signed with %s", subject(c), c.SignatureAlgorithm))
		}
	}
	switch k := c.PublicKey.(type) {
	case *rsa.PublicKey:
		if n := k.N.BitLen(); n < 2048 {
			x.add("certificate-short-key", at, fmt.Sprintf("the certificate for %s has a %d-bit RSA key", subject(c), n))
		}
	case *ecdsa.PublicKey:
		if n := k.Curve.Params().BitSize; n < 256 {
			x.add("certificate-short-key", at, fmt.Sprintf("the certificate for %s has a %d-bit ECDSA key", subject(c), n))
		}
	}
}

// lifetime reports a certificate that has expired or expires within 30 days. Short-lived
// certificates are usually renewed automatically, so they are reported only when less than 10% of
// their lifetime remains.
func (x *audit) lifetime(at location, c *x509.Certificate) {
	left := c.NotAfter.Sub(x.o.Now)
	day := 24 * time.Hour
	date := c.NotAfter.UTC().Format("2006-01-02")
	switch {
	case left <= 0:
		x.add("certificate-ended", at, fmt.Sprintf("the certificate for %s expired on %s", subject(c), date))
	case left < min(30*day, c.NotAfter.Sub(c.NotBefore)/10):
		x.add("certificate-ends-soon", at, fmt.Sprintf("the certificate for %s expires in %d days, on %s", subject(c), int(left/day), date))
	}
}

func (x *audit) names(at location, c *x509.Certificate, server bool) {
	if server && len(c.DNSNames)+len(c.IPAddresses)+len(c.URIs)+len(c.EmailAddresses) == 0 {
		x.add("certificate-without-names", at, fmt.Sprintf("the server certificate for %s has no subject alternative name", subject(c)))
	}
	for _, n := range append(c.DNSNames[:len(c.DNSNames):len(c.DNSNames)], c.Subject.CommonName) {
		if strings.HasPrefix(n, "*.") {
			x.add("certificate-wildcard", at, fmt.Sprintf("the wildcard certificate for %s is valid for every host in that domain", n))
			break
		}
	}
}
