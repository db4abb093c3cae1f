package certs

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

// ErrLimits is returned for a request that exceeds the requester's limits, even if the CA's policy
// allows the request. The hint gives the details.
var ErrLimits = fault.New(fault.Denied, "the grant does not allow this request")

// Limits restrict a CA's policy for one requester. A certificate must satisfy both the policy and
// the limits. Anything that is not listed is denied, so the zero value allows nothing.
type Limits struct {
	Names    []string `json:"names"`             // common name patterns, where * matches any text; the certificate's SANs that match Hosts are also allowed
	Hosts    []string `json:"hosts"`             // patterns as in Policy.SANs
	Profiles []string `json:"profiles"`          //
	MaxLife  Duration `json:"max-life"`          //
	Subject  string   `json:"subject,omitempty"` // fixed subject fields, such as /O=Example/OU=ci; serialNumber is a pattern as in Names
	// Named is true if an admin chose Names. Otherwise Names contains only the requester's name.
	Named bool `json:"named,omitempty"`
	// HostSource is "list" if Hosts is complete, and "names" if SANs that match Names are also allowed.
	// The cluster sets it. It is empty if an earlier release has stored the limits.
	HostSource HostSource `json:"host-source,omitempty"`
}

// Limit validates l and fills in its defaults for a CA whose subject is own. Unset profiles and
// lifetime are copied from the current policy. If Names is empty, the requester's name is the only
// name. If Hosts is empty, the names are the only hosts.
func (p *Policy) Limit(l Limits, requester string, own DN) (Limits, error) {
	bad := func(format string, args ...any) (Limits, error) { return l, ErrBadPolicy.WithHint(format, args...) }
	if l.Named = len(l.Names) > 0; !l.Named {
		l.Names = []string{requester}
	}
	l.Hosts = slices.Clone(l.Hosts)
	for i, h := range l.Hosts {
		l.Hosts[i] = hostPattern(h)
		if _, err := parsePattern(l.Hosts[i]); err != nil {
			return bad("invalid host pattern: %v", err)
		}
	}
	l.HostSource = HostsListed
	if len(l.Hosts) == 0 && len(p.SANs) > 0 {
		l.Hosts, l.HostSource = HostsOfNames(l.Names)
	}
	for _, name := range l.Profiles {
		if !slices.Contains(p.Profiles, name) {
			return bad("the CA has no profile %q; its profiles are %s", name, strings.Join(p.Profiles, ", "))
		}
	}
	if len(l.Profiles) == 0 {
		l.Profiles = p.Profiles
	}
	switch {
	case l.MaxLife < 0 || l.MaxLife > p.MaxLife:
		return bad("the lifetime %s is not between 0 and the CA's maximum of %s", l.MaxLife, p.MaxLife)
	case l.MaxLife == 0:
		l.MaxLife = p.MaxLife
	}
	dn, err := l.fixed()
	if err != nil {
		return l, err
	}
	if len(dn.Get(fieldCommon)) > 0 {
		return bad("the subject must not contain a common name, which each request supplies; use --name to restrict common names")
	}
	_, dropped, err := p.subject(l.complete(p, own, DN{{fieldCommon, "x"}}, dn), own)
	if err != nil {
		return bad("the CA would reject the subject of every request: %s", fault.From(err).Hint)
	}
	if dropped = slices.DeleteFunc(dropped, func(field string) bool { return field == fieldSerial }); len(dropped) > 0 {
		return bad("the CA's policy has no subject field %s", strings.Join(dropped, ", "))
	}
	return l, nil
}

// hostPattern adds a kind prefix to a pattern that lacks one, since most patterns are plain host
// names or addresses.
func hostPattern(text string) string {
	if _, err := netip.ParsePrefix(text); err == nil || net.ParseIP(text) != nil {
		return "ip:" + text
	}
	if strings.HasPrefix(text, spiffePrefix) {
		return "uri:" + text
	}
	for _, kind := range []string{"dns:", "ip:", "email:", "uri:"} {
		if strings.HasPrefix(text, kind) {
			return text
		}
	}
	return "dns:" + text
}

func (l *Limits) fixed() (DN, error) {
	if l.Subject == "" {
		return nil, nil
	}
	return ParseDN(l.Subject)
}

// complete builds a certificate's subject from the requested common name, the fixed fields, and the
// fields that must match the CA's subject.
func (l *Limits) complete(p *Policy, own, requested, fixed DN) (dn DN) {
	for _, field := range PolicyFields() {
		values := fixed.Get(field)
		switch {
		case field == fieldCommon:
			values = requested.Get(field)
		case len(values) == 0 && p.Subject[field] == RuleMatch:
			values = own.Get(field)
		}
		for _, v := range values {
			dn = append(dn, DNField{field, v})
		}
	}
	for _, f := range slices.Concat(fixed, requested) { // the policy later drops these fields and adds a note
		if !slices.Contains(PolicyFields(), f.Name) {
			dn = append(dn, f)
		}
	}
	return dn
}

// serialNumber returns the device serial number to include in the subject. It is empty unless the
// limits have a serialNumber pattern.
func (l *Limits) serialNumber(requested DN) (string, error) {
	fixed, err := l.fixed()
	patterns, given := fixed.Get(fieldSerial), requested.Get(fieldSerial)
	switch {
	case err != nil || len(patterns) == 0:
		return "", err
	case len(given) == 0 && !strings.Contains(patterns[0], "*"):
		return patterns[0], nil
	case len(given) == 1 && MatchText(patterns[0], given[0]):
		return given[0], nil
	}
	return "", ErrLimits.WithHint("the subject must have exactly one serialNumber that matches %q", patterns[0])
}

// subject returns the subject to issue for a request. The request may include or omit the fixed
// fields, but any other policy field is rejected. If the policy requires a common name and the
// request has none, as with ACME clients, the first host name that is short enough is used.
func (l *Limits) subject(p *Policy, requested, own DN, hosts []string) (DN, error) {
	if len(requested.Get(fieldCommon)) == 0 && p.Subject[fieldCommon] == RuleSupplied {
		if i := slices.IndexFunc(hosts, fitsCommonName); i >= 0 {
			requested = append(slices.Clone(requested), DNField{fieldCommon, hosts[i]})
		}
	}
	fixed, err := l.fixed()
	if err != nil {
		return nil, err
	}
	dn := l.complete(p, own, requested, fixed)
	for _, f := range requested {
		if !slices.Contains(dn, f) {
			return nil, ErrLimits.WithHint("the requester may not choose the subject field %s; remove the field from the request", f.Name)
		}
	}
	return dn, nil
}

// allow returns an error unless the limits allow a certificate with these names.
func (l *Limits) allow(form Form, dn DN, names altNames) error {
	if !slices.Contains(l.Profiles, form.Name) {
		return ErrLimits.WithHint("the grant is for the profiles %s, not for %s", strings.Join(l.Profiles, ", "), form.Name)
	}
	if err := l.allowHosts(names); err != nil {
		return err
	}
	name := dn.CommonName()
	switch {
	case name == "" || slices.ContainsFunc(l.Names, func(pattern string) bool { return MatchText(pattern, name) }):
		return nil
	case !slices.ContainsFunc(names.all(), func(other string) bool { return strings.EqualFold(name, other) }):
		return ErrLimits.WithHint("the common name %q is neither a name that the grant allows (%s) nor a host name in the request", name, strings.Join(l.Names, ", "))
	case !l.hostMayBeUser(form, name, names):
		return ErrLimits.WithHint("the common name of a client certificate is a user name, and the grant is limited to %s; to use %q, ask an admin to allow that name (--name) or its domain (--host)",
			strings.Join(l.Names, ", "), name)
	}
	return nil
}

// allowHosts returns an error unless the limits allow all alternative names.
func (l *Limits) allowHosts(names altNames) error {
	if l.HostSource == HostsFromNames {
		names = l.beyondNames(names)
	}
	only := Policy{SANs: l.Hosts, Wildcards: true}
	err := only.allow(names)
	if err == nil {
		return nil
	}

	hint := strings.ReplaceAll(withoutRemedy(err), "this CA allows", "the grant allows")
	if l.HostSource == HostsFromNames {
		hint = fmt.Sprintf("the grant is limited to the names %s, but the request has %s", strings.Join(l.Names, ", "), quoted(names.all()))
	}
	return ErrLimits.WithHint("%s; ask an admin for a grant with --host", hint)
}

// hostMayBeUser reports whether one of a certificate's alternative names may also be its common
// name. Servers treat a client's common name as a user name, and any word is a valid host name. A
// pattern that allows every host must therefore not implicitly allow every user name.
func (l *Limits) hostMayBeUser(form Form, name string, names altNames) bool {
	has := func(u x509.ExtKeyUsage) bool { return slices.Contains(form.usages, u) }
	isDNS := slices.ContainsFunc(names.dns, func(host string) bool { return strings.EqualFold(name, host) })
	if !has(x509.ExtKeyUsageClientAuth) && !has(x509.ExtKeyUsageAny) {
		return true
	}
	if l.HostSource == HostsFromNames || l.HostSource == HostsListed && l.listsOnlyNames() {
		return false // Host names ignore case, but ann and Ann are different users.
	}
	if !isDNS {
		return true
	}
	narrow := Policy{Wildcards: true, SANs: slices.DeleteFunc(slices.Clone(l.Hosts), func(p string) bool { return p == "dns:*" || p == "dns:**" })}
	return narrow.allowHost(name) == nil || !l.Named && has(x509.ExtKeyUsageServerAuth) && strings.Contains(name, ".")
}

// AllowRenewal returns an error unless the limits allow the names and profile of cert. Earlier
// releases issued client certificates with a qualified host name as the common name. Such client
// certificates remain renewable if the limits allow the same common name in a server certificate.
func (l *Limits) AllowRenewal(form Form, cert *x509.Certificate) error {
	dn, err := SubjectOf(cert)
	if err != nil {
		return err
	}
	form.usages = append(slices.Clone(form.usages), x509.ExtKeyUsageServerAuth)
	return l.allow(form, dn, altNames{dns: cert.DNSNames, ips: cert.IPAddresses, emails: cert.EmailAddresses, uris: cert.URIs})
}

// MatchText reports whether text matches pattern, in which * matches any text.
func MatchText(pattern, text string) bool {
	parts := strings.Split(pattern, "*")
	if len(parts) == 1 {
		return pattern == text
	}
	rest, ok := strings.CutPrefix(text, parts[0])
	if !ok {
		return false
	}
	for _, part := range parts[1 : len(parts)-1] {
		_, after, found := strings.Cut(rest, part)
		if !found {
			return false
		}
		rest = after
	}
	return strings.HasSuffix(rest, parts[len(parts)-1])
}

// life caps the lifetime given by the policy at l.MaxLife. An explicit request for a longer
// lifetime is rejected.
func (l *Limits) life(requested, given time.Duration) (time.Duration, error) {
	if requested > time.Duration(l.MaxLife) {
		return 0, ErrLimits.WithHint("the requested lifetime is %s, but the grant allows %s at most", Duration(requested), l.MaxLife)
	}
	return min(given, time.Duration(l.MaxLife)), nil
}
