package pemfile

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
)

// ParseCertificate parses a DER certificate. Unlike x509.ParseCertificate, it keeps two rules of
// Go 1.26, because members of earlier releases store and read the same certificates: it accepts
// IPv4-mapped IPv6 addresses, and it rejects name attributes that are not strings.
func ParseCertificate(der []byte) (*x509.Certificate, error) {
	cert, err := x509.ParseCertificate(der)
	if err != nil && strings.Contains(err.Error(), "IPv4-mapped") { // crypto/x509 does not export this error
		cert, err = parseWithMappedAddresses(der)
	}
	if err != nil {
		return nil, err
	}
	for _, attribute := range slices.Concat(cert.Subject.Names, cert.Issuer.Names) {
		if _, ok := attribute.Value.(string); !ok {
			return nil, fmt.Errorf("the name attribute %s is not a string", attribute.Type)
		}
	}
	return cert, nil
}

// parseWithMappedAddresses parses a copy of der in which the addresses are not IPv4-mapped, and then
// restores the copy. The raw fields and the addresses of the certificate point into that copy.
func parseWithMappedAddresses(der []byte) (*x509.Certificate, error) {
	const zeros = "\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
	changed := der
	for _, header := range []string{"\x87\x10", "\x87\x20"} { // an iPAddress in a SAN, and with a mask in a name constraint
		changed = bytes.ReplaceAll(changed, []byte(header+zeros+"\xff\xff"), []byte(header+zeros+"\xff\xfe"))
	}
	defer copy(changed, der)
	return x509.ParseCertificate(changed)
}
