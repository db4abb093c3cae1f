package certs

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// Constraints are the name constraints of a CA (RFC 5280 section 4.2.1.10). Name constraints are
// part of the CA's certificate, so clients enforce the constraints regardless of the CA's policy.
// Each constraint consists of a kind and a name:
//
//	dns:example.com        that host and its subdomains
//	ip:10.0.0.0/8          addresses in that network
//	email:example.com      mailboxes on that host
//	email:.example.com     mailboxes on its subdomains
//	email:ann@example.com  that mailbox
//	uri:example.com        URIs with that host
//	uri:.example.com       URIs whose host is a subdomain
//
// If a kind appears in Permitted, all other names of that kind are rejected. Kinds that do not
// appear are unconstrained.
type Constraints struct {
	Permitted []string `json:"permitted,omitempty"`
	Excluded  []string `json:"excluded,omitempty"`

	copied []pkix.Extension // see SameConstraints
}

// SameConstraints returns the constraints for a certificate that replaces c. The constraints are
// copied byte for byte, because an external certificate may have constraints that Constraints
// cannot represent, such as directory names.
func SameConstraints(c *x509.Certificate) Constraints {
	return Constraints{copied: slices.DeleteFunc(slices.Clone(c.Extensions), func(e pkix.Extension) bool { return !e.Id.Equal(extensionID(30)) })}
}

// Kinds of names in constraints. constraintTags maps them to GeneralName tags. Other kinds, such as
// directory names, are identified only by their tag.
const (
	kindEmail = "email"
	kindDNS   = "dns"
	kindURI   = "uri"
	kindIP    = "ip"
)

func constraintTags() map[string]int {
	return map[string]int{kindEmail: 1, kindDNS: 2, kindURI: 6, kindIP: 7}
}

// Empty reports whether there are no constraints.
func (c Constraints) Empty() bool { return len(c.Permitted)+len(c.Excluded)+len(c.copied) == 0 }

// UnconstrainedKinds returns the kinds of names that c does not constrain.
func (c Constraints) UnconstrainedKinds() (kinds []string) {
	for _, kind := range []string{kindDNS, kindIP, kindEmail, kindURI} {
		of := func(s string) bool { return strings.HasPrefix(s, kind+":") }
		if !slices.ContainsFunc(c.Permitted, of) && !slices.ContainsFunc(c.Excluded, of) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// Check returns an error if a constraint is malformed.
func (c Constraints) Check() error {
	_, err := c.extensions()
	return err
}

// Canonical returns the constraints as ConstraintsOf would read them from a certificate.
func (c Constraints) Canonical() (Constraints, error) {
	extensions, err := c.extensions()
	if err != nil {
		return c, err
	}
	return constraintsIn(extensions)
}

// OpenSSL returns the constraints in OpenSSL configuration syntax.
func (c Constraints) OpenSSL() string {
	var words []string
	for list, word := range map[*[]string]string{&c.Permitted: "permitted", &c.Excluded: "excluded"} {
		for _, s := range *list {
			kind, name, _ := strings.Cut(s, ":")
			if _, network, err := net.ParseCIDR(name); kind == kindIP && err == nil {
				name = fmt.Sprintf("%s/%s", network.IP, net.IP(network.Mask))
			}
			words = append(words, fmt.Sprintf("%s;%s:%s", word, map[string]string{kindDNS: "DNS", kindIP: "IP", kindEmail: "email", kindURI: "URI"}[kind], name))
		}
	}
	slices.Sort(words)
	return strings.Join(words, ",")
}

// extensions returns the nameConstraints extension for a certificate or CSR, or nil if there are no
// constraints.
func (c Constraints) extensions() ([]pkix.Extension, error) {
	if len(c.copied) > 0 {
		return c.copied, nil
	}
	if c.Empty() {
		return nil, nil
	}
	var s subtrees
	for list, to := range map[*[]string]*[]subtree{&c.Permitted: &s.Permitted, &c.Excluded: &s.Excluded} {
		for _, text := range *list {
			base, err := encodeConstraint(text)
			if err != nil {
				return nil, ErrBadName.WithHint("invalid name constraint %v", err)
			}
			*to = append(*to, subtree{Base: base})
		}
	}
	der, err := asn1.Marshal(s)
	return []pkix.Extension{{Id: extensionID(30), Critical: true, Value: der}}, err
}

func encodeConstraint(text string) (asn1.RawValue, error) {
	kind, name, ok := strings.Cut(text, ":")
	kind = strings.ToLower(kind)
	bad := func(why string, args ...any) (asn1.RawValue, error) {
		return asn1.RawValue{}, fmt.Errorf("%q: %s", text, fmt.Sprintf(why, args...))
	}
	tag, known := constraintTags()[kind]
	if !ok || !known || name == "" {
		return bad("expected dns:, ip:, email: or uri: followed by a name")
	}
	value := []byte(strings.ToLower(name))
	host := strings.TrimPrefix(name, ".")
	switch kind {
	case kindDNS:
		if plain := strings.TrimLeft(name, "*."); plain != name && ValidHost(plain) {
			return bad("use dns:%s, which also covers subdomains", plain)
		}
	case kindIP:
		network, err := parseNetwork(name)
		if err != nil {
			return bad("%v", err)
		}
		value = append(slices.Clone(network.IP), network.Mask...)
	case kindEmail:
		if local, domain, ok := strings.Cut(name, "@"); ok {
			if local == "" || local == "*" || strings.ContainsFunc(local, func(r rune) bool { return r <= ' ' || r >= 0x7f }) {
				return bad("use email:%s to match all mailboxes on the host", domain)
			}
			value, host = []byte(local+"@"+strings.ToLower(domain)), domain
		}
	case kindURI:
		if u, err := url.Parse(name); err == nil && u.Host != "" {
			return bad("a URI constraint must contain only the host; use uri:%s", u.Hostname())
		}
	}
	if kind != kindIP && (!ValidHost(host) || net.ParseIP(host) != nil) {
		return bad("%q is not a valid host name%s", host, hostAdvice(host))
	}
	return asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: tag, Bytes: value}, nil
}

// parseNetwork parses a network such as 10.0.0.0/8, OpenSSL's form 10.0.0.0/255.0.0.0, or a single
// address.
func parseNetwork(text string) (*net.IPNet, error) {
	address, mask, masked := strings.Cut(text, "/")
	if m := net.ParseIP(mask); masked && m != nil {
		if m4 := m.To4(); m4 != nil {
			m = m4
		}
		ones, bits := net.IPMask(m).Size()
		if bits == 0 {
			return nil, fmt.Errorf("%s is not a valid network mask", mask)
		}
		text = fmt.Sprintf("%s/%d", address, ones)
	}
	prefix, err := netip.ParsePrefix(text)
	if !masked {
		var one netip.Addr
		if one, err = netip.ParseAddr(text); err == nil {
			prefix = netip.PrefixFrom(one, one.BitLen())
		}
	}
	if err != nil || prefix.Addr().Zone() != "" || prefix.Addr().Is4In6() {
		return nil, fmt.Errorf("expected an IP address or a CIDR range such as 10.0.0.0/8")
	}
	if first := prefix.Masked(); first != prefix {
		return nil, fmt.Errorf("host bits are set; the network is %s", first)
	}
	return &net.IPNet{IP: prefix.Addr().AsSlice(), Mask: net.CIDRMask(prefix.Bits(), prefix.Addr().BitLen())}, nil
}

// ConstraintsOf returns the constraints in a certificate.
func ConstraintsOf(c *x509.Certificate) (Constraints, error) { return constraintsIn(c.Extensions) }

// RequestedConstraints returns the constraints in a CSR.
func RequestedConstraints(r *x509.CertificateRequest) (Constraints, error) {
	return constraintsIn(r.Extensions)
}

func constraintsIn(extensions []pkix.Extension) (out Constraints, err error) {
	for _, e := range extensions {
		if !e.Id.Equal(extensionID(30)) {
			continue
		}
		var s subtrees
		if _, err := asn1.Unmarshal(e.Value, &s); err != nil {
			return out, fmt.Errorf("failed to parse name constraints: %w", err)
		}
		for _, t := range s.Permitted {
			out.Permitted = append(out.Permitted, decodeConstraint(t.Base))
		}
		for _, t := range s.Excluded {
			out.Excluded = append(out.Excluded, decodeConstraint(t.Base))
		}
	}
	return out, nil
}

func decodeConstraint(v asn1.RawValue) string {
	if half := len(v.Bytes) / 2; v.Tag == constraintTags()[kindIP] && (half == net.IPv4len || half == net.IPv6len) {
		return kindIP + ":" + (&net.IPNet{IP: v.Bytes[:half], Mask: v.Bytes[half:]}).String()
	}
	for kind, tag := range constraintTags() {
		if tag == v.Tag && kind != kindIP {
			return kind + ":" + string(v.Bytes)
		}
	}
	if dn, err := parseRawDN(v.Bytes); v.Tag == 4 && err == nil {
		return "dirName:" + dn.String()
	}
	return fmt.Sprintf("other:%X", v.Bytes)
}

// AllowNames returns an error if the name constraints in a CA's chain forbid any of hosts, in which
// case clients would reject the certificate.
func AllowNames(chain []*x509.Certificate, hosts []string) error {
	names, err := parseHosts(hosts)
	if err != nil {
		return err
	}
	return allowedBy(chain, &x509.Certificate{DNSNames: names.dns, IPAddresses: names.ips})
}

// allowedBy returns an error if the name constraints in chain forbid any name in the certificate
// below.
func allowedBy(chain []*x509.Certificate, below *x509.Certificate) error {
	for _, c := range chain {
		limits, err := ConstraintsOf(c)
		if err != nil {
			return err
		}
		if limits.Empty() {
			continue
		}
		refused := func(kind, name string, covers func(constraint string, excluded bool) bool) error {
			only := ofKind(limits.Permitted, kind)
			if i := slices.IndexFunc(ofKind(limits.Excluded, kind), func(s string) bool { return covers(s, true) }); i >= 0 {
				return ErrPolicy.WithHint("clients would reject the certificate: %q is excluded by the name constraints of %q: %s:%s", name, c.Subject, kind, ofKind(limits.Excluded, kind)[i])
			}
			if len(only) > 0 && !slices.ContainsFunc(only, func(s string) bool { return covers(s, false) }) {
				return ErrPolicy.WithHint("clients would reject the certificate: %q is outside the name constraints of %q, which permit %s:%s", name, c.Subject, kind, strings.Join(only, ", "+kind+":"))
			}
			return nil
		}
		for _, h := range below.DNSNames {
			if err := refused(kindDNS, h, func(s string, excluded bool) bool { return coversHost(s, h, excluded) }); err != nil {
				return err
			}
		}
		for _, ip := range below.IPAddresses {
			if err := refused(kindIP, ip.String(), func(s string, _ bool) bool { _, n, err := net.ParseCIDR(s); return err == nil && n.Contains(ip) }); err != nil {
				return err
			}
		}
		for _, m := range below.EmailAddresses {
			domain := m[strings.LastIndexByte(m, '@')+1:]
			if err := refused(kindEmail, m, func(s string, _ bool) bool { return strings.EqualFold(s, m) || coversDomain(s, domain) }); err != nil {
				return err
			}
		}
		for _, u := range below.URIs {
			if err := refused(kindURI, u.String(), func(s string, _ bool) bool { return coversDomain(s, u.Hostname()) }); err != nil {
				return err
			}
		}
	}
	return nil
}

// ofKind returns the names of the constraints that have the given kind.
func ofKind(list []string, kind string) (names []string) {
	for _, s := range list {
		if name, ok := strings.CutPrefix(s, kind+":"); ok {
			names = append(names, name)
		}
	}
	return names
}

// coversHost reports whether a DNS constraint matches host. A wildcard is excluded if any host that
// it matches is excluded.
func coversHost(constraint, host string, excluded bool) bool {
	constraint, host = strings.ToLower(constraint), strings.ToLower(host)
	domain, wild := strings.CutPrefix(host, "*.")
	if wild && excluded {
		if _, parent, ok := strings.Cut(constraint, "."); ok && parent == domain {
			return true
		}
	}
	return constraint == "" || host == constraint || strings.HasSuffix(host, "."+strings.TrimPrefix(constraint, ".")) || wild && domain == constraint
}

// coversDomain reports whether an email or URI constraint matches host.
func coversDomain(constraint, host string) bool {
	if strings.HasPrefix(constraint, ".") {
		return strings.HasSuffix(strings.ToLower(host), strings.ToLower(constraint))
	}
	return constraint == "" || strings.EqualFold(constraint, host)
}
