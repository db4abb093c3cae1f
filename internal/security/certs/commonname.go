package certs

import (
	"crypto/x509"
	"net"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// allowCommonName checks the common name of a server certificate against the policy for host names if there is no DNS name: then OpenSSL,
// GnuTLS and Java compare the common name with the dialled host.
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
		err = ErrPolicy.WithHint("%q is a wildcard that is not a whole first label", host)
	case strings.ContainsFunc(host, beyondASCII): // Java converts it to another spelling first, which is not known here
		err = p.allowName(host, func(one pattern) bool { return one.kind == "dns" && one.text == "**" })
	default:
		err = p.allowHost(host)
	}
	if err != nil {
		return ErrPolicy.WithHint("if a certificate has no DNS name, clients take the common name for the host name, and %s; give a DNS name that is allowed (--host), or another common name", withoutRemedy(err))
	}
	return nil
}

// commonHost returns the common name if clients compare it with the dialled host. They do if there is no DNS name and the common name is a
// possible host name.
func commonHost(dn DN, n altNames) (string, bool) {
	host := strings.TrimSuffix(dn.CommonName(), ".")
	if len(n.dns) > 0 || host == "" {
		return "", false
	}
	never := func(r rune) bool {
		return unicode.IsSpace(r) || !beyondASCII(r) && !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune(".-_*", r)
	}
	return host, net.ParseIP(host) != nil || !strings.ContainsFunc(host, never)
}

func beyondASCII(r rune) bool { return r >= utf8.RuneSelf }
