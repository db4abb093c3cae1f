package certs

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"
)

// CheckPath returns an error if clients would reject leaf. chain starts with the leaf's issuer,
// followed by its known parents. CheckPath includes the checks that OpenSSL, GnuTLS and Java
// perform beyond crypto/x509: they compare key identifiers and apply name constraints to the leaf's
// subject.
func CheckPath(now time.Time, leaf *x509.Certificate, chain []*x509.Certificate) error {
	if len(chain) == 0 {
		return ErrAuthority
	}
	if err := checkAuthorityKeyID(leaf, chain[0]); err != nil {
		return err
	}
	above, roots := x509.NewCertPool(), x509.NewCertPool()
	for i, c := range chain {
		if err := allowsSubject(c, leaf); err != nil {
			return err
		}
		c = verifiableCopy(c, now, i > 0)
		if i == len(chain)-1 {
			roots.AddCert(c)
		} else {
			above.AddCert(c)
		}
	}
	named := withSubjectNames(leaf)
	for _, c := range chain {
		if err := allowsOtherUsages(c, leaf); err != nil {
			return err
		}
		if err := allowsDomains(c, named); err != nil {
			return err
		}
	}
	usages := leaf.ExtKeyUsage
	if len(usages) == 0 && len(leaf.UnknownExtKeyUsage) > 0 {
		usages = []x509.ExtKeyUsage{x509.ExtKeyUsageAny} // verify everything except the usages
	}
	for _, u := range usages {
		if _, err := named.Verify(x509.VerifyOptions{Roots: roots, Intermediates: above, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{u}}); err != nil {
			return fmt.Errorf("%s: %w", usageName(u), err)
		}
	}
	return nil
}

// allowsOtherUsages checks the extended key usages that crypto/x509 does not know.
func allowsOtherUsages(authority, below *x509.Certificate) error {
	if len(authority.ExtKeyUsage)+len(authority.UnknownExtKeyUsage) == 0 || slices.Contains(authority.ExtKeyUsage, x509.ExtKeyUsageAny) {
		return nil
	}
	for _, id := range below.UnknownExtKeyUsage {
		if !slices.ContainsFunc(authority.UnknownExtKeyUsage, id.Equal) {
			return fmt.Errorf("%q lacks the extended key usage %v", authority.Subject, id)
		}
	}
	return nil
}

// verifiableCopy returns a copy of c that crypto/x509 can verify. The copy ignores directory name
// constraints, which crypto/x509 does not support. Directory name constraints are checked by
// allowsSubject. The validity periods of the issuer's parents are also ignored, because clients may
// have newer certificates for the same keys.
func verifiableCopy(c *x509.Certificate, now time.Time, above bool) *x509.Certificate {
	out := *c
	out.UnhandledCriticalExtensions = slices.DeleteFunc(slices.Clone(c.UnhandledCriticalExtensions), func(id asn1.ObjectIdentifier) bool { return id.Equal(extensionID(30)) })
	if above {
		out.NotBefore, out.NotAfter = now.Add(-time.Hour), now.Add(time.Hour)
	}
	return &out
}

// withSubjectNames returns a copy of leaf whose alternative names also include the subject names
// that name constraints apply to.
func withSubjectNames(leaf *x509.Certificate) *x509.Certificate {
	dn, err := parseRawDN(leaf.RawSubject)
	if err != nil {
		return leaf
	}
	out := *leaf
	if host, ok := commonHost(dn, altNames{dns: leaf.DNSNames}); ok && strings.Contains(host, ".") && ValidHost(host) {
		out.DNSNames = []string{host}
	}
	out.EmailAddresses = append(slices.Clone(leaf.EmailAddresses), dn.Get(fieldEmail)...)
	out.Extensions = append(slices.Clone(leaf.Extensions), pkix.Extension{Id: extensionID(17)})
	return &out
}

// checkAuthorityKeyID returns an error if the authority key identifier of c does not match parent,
// because OpenSSL requires the identifiers to match.
func checkAuthorityKeyID(c, parent *x509.Certificate) error {
	if len(c.AuthorityKeyId) > 0 && len(parent.SubjectKeyId) > 0 && !bytes.Equal(c.AuthorityKeyId, parent.SubjectKeyId) {
		return fmt.Errorf("the certificate of %q identifies its issuer by the key identifier %X, but %q has %X", c.Subject, c.AuthorityKeyId, parent.Subject, parent.SubjectKeyId)
	}
	if len(c.AuthorityKeyId) == 0 && SameName(c.RawSubject, parent.RawSubject) && !bytes.Equal(c.RawSubjectPublicKeyInfo, parent.RawSubjectPublicKeyInfo) {
		return fmt.Errorf("%q is also the name of its issuer, which has no key identifier, so OpenSSL treats the certificate as self-signed; use a different subject", c.Subject)
	}
	for _, e := range c.Extensions {
		if !e.Id.Equal(extensionID(35)) {
			continue
		}
		var id struct {
			Key    []byte        `asn1:"optional,tag:0"`
			Issuer asn1.RawValue `asn1:"optional,tag:1"`
			Serial *big.Int      `asn1:"optional,tag:2"`
		}
		if _, err := asn1.Unmarshal(e.Value, &id); err == nil && id.Serial != nil && id.Serial.Cmp(parent.SerialNumber) != 0 {
			return fmt.Errorf("the certificate of %q identifies its issuer by the serial number %X, but %q has %X", c.Subject, id.Serial, parent.Subject, parent.SerialNumber)
		}
	}
	return nil
}

// SameName reports whether clients consider two DER-encoded names equal, even if their string types
// differ (RFC 5280 section 7.1).
func SameName(a, b []byte) bool {
	var x, y pkix.RDNSequence
	if _, err := asn1.Unmarshal(a, &x); err != nil {
		return false
	}
	_, err := asn1.Unmarshal(b, &y)
	return err == nil && len(x) == len(y) && beginsWith(x, y)
}

// allowsDomains enforces the permitted email and URI domains as RFC 5280 defines them. A domain
// without a leading dot matches only that host, whereas crypto/x509 also permits its subdomains.
func allowsDomains(authority, below *x509.Certificate) error {
	check := func(permitted []string, name, domain string) error {
		match := func(p string) bool {
			return p == "" || strings.EqualFold(p, domain) || strings.Contains(p, "@") || p[0] == '.' && strings.HasSuffix(strings.ToLower(domain), strings.ToLower(p))
		}
		if len(permitted) == 0 || slices.ContainsFunc(permitted, match) {
			return nil
		}
		return fmt.Errorf("the name constraints of %q forbid %q", authority.Subject, name)
	}
	for _, m := range below.EmailAddresses {
		if err := check(authority.PermittedEmailAddresses, m, m[strings.LastIndexByte(m, '@')+1:]); err != nil {
			return err
		}
	}
	for _, u := range below.URIs {
		if err := check(authority.PermittedURIDomains, u.String(), u.Hostname()); err != nil {
			return err
		}
	}
	return nil
}

// subtrees are name constraints (RFC 5280 section 4.2.1.10).
type subtrees struct {
	Permitted []subtree `asn1:"optional,tag:0"`
	Excluded  []subtree `asn1:"optional,tag:1"`
}

type subtree struct {
	Base asn1.RawValue
	Min  int `asn1:"optional,tag:0"`
	Max  int `asn1:"optional,tag:1"`
}

// allowsSubject checks a certificate's subject against the directory name constraints of a CA in
// its chain.
func allowsSubject(authority, below *x509.Certificate) error {
	var subject pkix.RDNSequence
	if _, err := asn1.Unmarshal(below.RawSubject, &subject); err != nil || len(subject) == 0 {
		return err
	}
	for _, e := range authority.Extensions {
		if !e.Id.Equal(extensionID(30)) {
			continue
		}
		var s subtrees
		if _, err := asn1.Unmarshal(e.Value, &s); err != nil {
			return fmt.Errorf("failed to parse the name constraints of %q: %w", authority.Subject, err)
		}
		permitted, err := directories(s.Permitted)
		if err != nil {
			return err
		}
		excluded, err := directories(s.Excluded)
		if err != nil {
			return err
		}
		within := func(base pkix.RDNSequence) bool { return beginsWith(subject, base) }
		if len(permitted) > 0 && !slices.ContainsFunc(permitted, within) || slices.ContainsFunc(excluded, within) {
			return fmt.Errorf("the name constraints of %q forbid the subject %q", authority.Subject, below.Subject)
		}
	}
	return nil
}

// directories returns the directory names in list.
func directories(list []subtree) (names []pkix.RDNSequence, err error) {
	for _, s := range list {
		if s.Base.Class != asn1.ClassContextSpecific || s.Base.Tag != 4 {
			continue
		}
		var name pkix.RDNSequence
		if _, err := asn1.Unmarshal(s.Base.Bytes, &name); err != nil {
			return nil, fmt.Errorf("failed to parse a directory name constraint: %w", err)
		}
		names = append(names, name)
	}
	return names, nil
}

// beginsWith reports whether base is a prefix of name. It ignores case and repeated spaces, as RFC
// 5280 section 7.1 specifies.
func beginsWith(name, base pkix.RDNSequence) bool {
	plain := func(v any) string { return strings.ToLower(strings.Join(strings.Fields(fmt.Sprint(v)), " ")) }
	same := func(a, b pkix.AttributeTypeAndValue) bool {
		return a.Type.Equal(b.Type) && plain(a.Value) == plain(b.Value)
	}
	return len(name) >= len(base) && slices.EqualFunc(name[:len(base)], base, func(a, b pkix.RelativeDistinguishedNameSET) bool { return slices.EqualFunc(a, b, same) })
}

// StrictFaults lists the defects that cause the CA certificates in chain to fail strict
// verification, as performed by Python 3.13 and later. Strict clients reject every certificate
// issued under a defective CA, although most other clients accept the certificates.
func StrictFaults(chain []*x509.Certificate) (faults []string) {
	for _, c := range chain {
		var missing []string
		has := func(extension int) (found, critical bool) {
			for _, e := range c.Extensions {
				if e.Id.Equal(extensionID(extension)) {
					return true, e.Critical
				}
			}
			return false, false
		}
		if _, critical := has(19); !critical {
			missing = append(missing, "basicConstraints marked critical")
		}
		if found, _ := has(15); !found {
			missing = append(missing, "keyUsage")
		}
		if len(c.SubjectKeyId) == 0 {
			missing = append(missing, "subjectKeyIdentifier")
		}
		if len(c.AuthorityKeyId) == 0 && !bytes.Equal(c.RawSubject, c.RawIssuer) {
			missing = append(missing, "authorityKeyIdentifier")
		}
		if missing != nil {
			faults = append(faults, fmt.Sprintf("%q lacks %s", c.Subject, strings.Join(missing, ", ")))
		}
	}
	return faults
}
