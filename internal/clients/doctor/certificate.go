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

// use says what a certificate is shown for.
type use uint8

const (
	forServer use = iota // clients compare its names
	forClient
	forTrust  // a bundle of CAs
	forItself // the certificate says it: a file that was named on the command line
)

func isDER(data []byte) bool { return len(data) > 4 && data[0] == 0x30 && data[1] >= 0x80 }

func isPEM(data []byte) bool { return bytes.Contains(data, []byte("-----BEGIN ")) || isDER(data) }

// pair examines the certificate and the key that a process shows.
func (x *exam) pair(p *process, cert, key word, u use) {
	if name, ok := x.locate(p, cert); ok {
		if data, ok := x.open(name); ok && !unresolved(string(data[:min(len(data), 16)])) {
			x.certificates(name, data, u)
		}
	}
	x.secret(p, key, "the private key")
}

// secret examines who may read a file with a secret.
func (x *exam) secret(p *process, file word, what string) {
	if name, ok := x.locate(p, file); ok {
		x.readable(place{file: name}, what)
	}
}

// readable reports a file that every account of the host can read. The modes of files with relative names say nothing: they are of a working
// copy, not of a host.
func (x *exam) readable(at place, what string) {
	if _, inside := x.embedded[at.file]; inside || !filepath.IsAbs(at.file) || x.judged["mode of "+at.file] {
		return
	}
	x.judged["mode of "+at.file] = true
	info, err := x.stat(at.file)
	if err != nil || info.Mode().Perm()&0o004 == 0 {
		return
	}
	for dir := filepath.Dir(at.file); len(dir) >= len(x.o.Root); dir = filepath.Dir(dir) {
		if d, err := x.stat(dir); err == nil && d.Mode().Perm()&0o001 == 0 {
			return // others do not get that far
		}
		if dir == filepath.Dir(dir) {
			break
		}
	}
	x.report.LookedAt = append(x.report.LookedAt, at.file)
	x.add("secret-readable", at, fmt.Sprintf("every account on this host can read %s (mode %04o)", what, info.Mode().Perm()), change("chmod o-rwx "+at.file))
}

// certificates examines the certificates of a file. The first is that of the server or client, unless the file is a bundle of CAs.
func (x *exam) certificates(name string, data []byte, u use) {
	if x.judged[name] {
		return
	}
	x.judged[name] = true
	x.outcomes++
	certs, err := pemfile.Certificates(data, pemfile.Known)
	if err != nil {
		x.doubt(notRead, place{file: name}, err.Error())
		return
	}
	lines := linesOfCertificates(data)
	for i, c := range certs {
		at := place{file: name}
		if i < len(lines) {
			at.line = lines[i]
		}
		x.strength(at, c)
		x.lifetime(at, c)
		if i == 0 && u != forTrust && !c.IsCA {
			x.names(at, c, u == forServer || u == forItself && slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth))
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

func (x *exam) strength(at place, c *x509.Certificate) {
	switch c.SignatureAlgorithm {
	case x509.MD2WithRSA, x509.MD5WithRSA, x509.SHA1WithRSA, x509.DSAWithSHA1, x509.ECDSAWithSHA1:
		if !bytes.Equal(c.RawSubject, c.RawIssuer) { // nobody checks a root's signature of itself
			x.add("certificate-sha1", at, fmt.Sprintf("the certificate of %s is signed with %s", subject(c), c.SignatureAlgorithm))
		}
	}
	switch k := c.PublicKey.(type) {
	case *rsa.PublicKey:
		if n := k.N.BitLen(); n < 2048 {
			x.add("certificate-short-key", at, fmt.Sprintf("the certificate of %s has an RSA key of %d bits", subject(c), n))
		}
	case *ecdsa.PublicKey:
		if n := k.Curve.Params().BitSize; n < 256 {
			x.add("certificate-short-key", at, fmt.Sprintf("the certificate of %s has an ECDSA key of %d bits", subject(c), n))
		}
	}
}

// lifetime reports a certificate that has ended or ends within 30 days. Short-lived ones are renewed by a program: they are reported when less
// than a tenth of their life is left.
func (x *exam) lifetime(at place, c *x509.Certificate) {
	left := c.NotAfter.Sub(x.o.Now)
	day := 24 * time.Hour
	date := c.NotAfter.UTC().Format("2006-01-02")
	switch {
	case left <= 0:
		x.add("certificate-ended", at, fmt.Sprintf("the certificate of %s ended on %s", subject(c), date))
	case left < min(30*day, c.NotAfter.Sub(c.NotBefore)/10):
		x.add("certificate-ends-soon", at, fmt.Sprintf("the certificate of %s ends in %d days, on %s", subject(c), int(left/day), date))
	}
}

func (x *exam) names(at place, c *x509.Certificate, server bool) {
	if server && len(c.DNSNames)+len(c.IPAddresses)+len(c.URIs)+len(c.EmailAddresses) == 0 {
		x.add("certificate-without-names", at, fmt.Sprintf("the server certificate of %s has no subject alternative name", subject(c)))
	}
	for _, n := range append(c.DNSNames[:len(c.DNSNames):len(c.DNSNames)], c.Subject.CommonName) {
		if strings.HasPrefix(n, "*.") {
			x.add("certificate-wildcard", at, fmt.Sprintf("the certificate is for %s, every host of that domain", n))
			break
		}
	}
}
