package agenttls

import (
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// certificateLife is the lifetime of an agent's certificate, which is renewed after half of it.
const certificateLife = 72 * time.Hour

// issuerYears is the lifetime of a server's issuer. Trust in an issuer ends by revocation, so that
// a cluster returns unaided however long it was off.
const issuerYears = 100

// Names are the subject alternative names of a certificate, in addition to localhost and the
// loopback addresses.
type Names struct {
	DNS []string `json:"dns,omitempty"`
	IP  []net.IP `json:"ip,omitempty"`
}

const maxNames = 64

// Check returns an error unless a client agent may have these names.
func (n Names) Check() error {
	if len(n.DNS)+len(n.IP) > maxNames {
		return errors.New("a certificate can have at most 64 additional names")
	}
	for _, name := range n.DNS {
		// A program that trusts the issuers recognizes a server by server.DATACENTER.DOMAIN.
		first, _, _ := strings.Cut(strings.ToLower(name), ".")
		if !certs.ValidHost(name) || first == "server" || first == "*" {
			return errors.New("a DNS name must be a valid host name whose first label is neither server nor *")
		}
	}
	if slices.ContainsFunc(n.IP, func(ip net.IP) bool { return ip.To16() == nil }) {
		return errors.New("an IP address is invalid")
	}
	return nil
}

// sign signs template. If by has no certificate, the result is self-signed.
func sign(src certs.Source, template *x509.Certificate, key crypto.PublicKey, by authn.Pair) (*x509.Certificate, error) {
	var err error
	if template.SerialNumber, err = certs.NewSerial(src.Rand); err != nil {
		return nil, err
	}
	template.NotBefore, template.BasicConstraintsValid = src.Now.Add(-certs.Backdate), true
	parent := template
	if len(by.Chain) > 0 {
		parent = by.Chain[0]
	}
	der, err := x509.CreateCertificate(src.Rand, template, parent, key, by.Key)
	if err != nil {
		return nil, err
	}
	return parseCertificate(der)
}

func parseCertificate(der []byte) (*x509.Certificate, error) { return pemfile.ParseCertificate(der) }

// newIssuer returns the self-signed issuer of a server. Its subject is unique, because OpenSSL
// tries only the first issuer with a given subject.
func newIssuer(src certs.Source, node string, key crypto.Signer) (*x509.Certificate, error) {
	unique, err := certs.NewSerial(src.Rand)
	if err != nil {
		return nil, err
	}
	return sign(src, &x509.Certificate{
		Subject:  pkix.Name{Organization: []string{authn.IssuerOrganization}, CommonName: node, SerialNumber: unique.Text(16)},
		NotAfter: src.Now.AddDate(issuerYears, 0, 0), KeyUsage: x509.KeyUsageCertSign, IsCA: true, MaxPathLenZero: true,
	}, key.Public(), authn.Pair{Key: key})
}

// parseIssuer parses the issuer that a server submitted.
func parseIssuer(der []byte) (*x509.Certificate, error) {
	const maxIssuer = 2 << 10
	c, err := parseCertificate(der)
	if err != nil {
		return nil, err
	}
	if len(der) > maxIssuer || !c.IsCA || c.CheckSignatureFrom(c) != nil {
		return nil, errors.New("the issuer is not a self-signed CA certificate")
	}
	return c, certs.CheckKey(c.PublicKey)
}

// newLeaf returns the certificate of an agent. unit determines what the certificate opens.
func newLeaf(src certs.Source, node, unit string, names Names, key crypto.PublicKey, by authn.Pair) (*x509.Certificate, error) {
	return sign(src, &x509.Certificate{
		Subject:  pkix.Name{OrganizationalUnit: []string{unit}, CommonName: node},
		NotAfter: src.Now.Add(certificateLife), KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		DNSNames:    append([]string{"localhost"}, names.DNS...),
		IPAddresses: append([]net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback}, names.IP...),
	}, key, by)
}

// renewable reports whether c is missing, not yet valid, or past half of its lifetime.
func renewable(c *x509.Certificate, now time.Time) bool {
	return c == nil || now.Before(c.NotBefore) || !now.Before(c.NotAfter.Add(-certificateLife/2))
}

// FingerprintLength is the number of hex digits of a key's digest that operators compare.
const FingerprintLength = 32

// Fingerprint shortens the digest of a key for display.
func Fingerprint(digest string) string { return digest[:min(len(digest), FingerprintLength)] }
