package certs

import (
	"crypto/x509"
	"net"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// allowCommonName checks the common name of a server certificate that has no DNS name against the
// policy's host patterns. If a certificate has no DNS name, OpenSSL, GnuTLS and Java match the
// common name against the dialed host.
func (p *Policy) allowCommonName(dn DN, n altNames, f Form) error {
	host, ok := commonHost(dn, n)
	if !ok || !slices.Contains(f.usages, x509.ExtKeyUsageServerAuth) {
		return nil
	}
	var err error
	ip := net.ParseIP(host)
	switch {
	case ip != nil:
		err = p.allowName(host, func(one pattern) bool { return one.address(ip) })
	case strings.ContainsAny(strings.TrimPrefix(host, "*."), "*\uff0a"):
		err = ErrPolicy.WithHint("%q has a wildcard that is not the entire first label", host)
	case strings.ContainsFunc(host, nonASCII): // Java first converts such a name to a spelling that cannot be predicted here
		err = p.allowName(host, func(one pattern) bool { return one.kind == "dns" && one.text == "**" })
	default:
		err = p.allowHost(host)
	}
	if err != nil {
		return ErrPolicy.WithHint("if a certificate has no DNS name, clients treat the common name as the host name, and %s; specify an allowed DNS name (--host) or a different common name", withoutRemedy(err))
	}
	return nil
}

// commonHost returns the common name and reports whether clients would match it against the dialed
// host. Clients fall back to the common name if the certificate has no DNS name and the common name
// is a valid host name.
func commonHost(dn DN, n altNames) (string, bool) {
	host := strings.TrimSuffix(dn.CommonName(), ".")
	if len(n.dns) > 0 || host == "" {
		return "", false
	}
	never := func(r rune) bool {
		return unicode.IsSpace(r) || !nonASCII(r) && !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune(".-_*", r)
	}
	return host, net.ParseIP(host) != nil || !strings.ContainsFunc(host, never)
}

func nonASCII(r rune) bool { return r >= utf8.RuneSelf }
