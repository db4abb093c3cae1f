package certs

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strings"
	"unicode"
)

// pattern is one entry of Policy.SANs:
//
//	dns:db.example.com     exactly that name
//	dns:*.example.com      exactly one label before the domain
//	dns:**.example.com     one or more labels before the domain
//	dns:*                  any single-label name
//	dns:**                 any name
//	ip:10.0.0.0/8          any address in the range
//	ip:10.0.0.1            exactly that address
//	email:*@example.com    any mailbox in the domain
//	email:who@example.com  exactly that mailbox
//	uri:spiffe://x/**      that URI and all URIs below it
//	uri:spiffe://x/y       exactly that URI
type pattern struct {
	kind   string
	text   string
	prefix netip.Prefix // set for ip patterns
}

// parsePattern parses one pattern.
func parsePattern(s string) (pattern, error) {
	kind, text, ok := strings.Cut(s, ":")
	p := pattern{kind: kind, text: strings.ToLower(text)}
	if !ok || text == "" {
		return p, fmt.Errorf("%q must be dns:, ip:, email: or uri: followed by a name", s)
	}
	switch kind {
	case "dns":
		rest := strings.TrimPrefix(strings.TrimPrefix(p.text, "**"), "*")
		if rest == "" {
			return p, nil
		}
		if strings.Contains(rest, "*") || rest != p.text && rest[0] != '.' || !ValidHost(strings.TrimPrefix(rest, ".")) {
			return p, fmt.Errorf("%q: a * may only replace whole labels at the start of a host name", s)
		}
	case "ip":
		var err error
		if strings.Contains(text, "/") {
			p.prefix, err = netip.ParsePrefix(text)
		} else {
			var addr netip.Addr
			if addr, err = netip.ParseAddr(text); err == nil {
				p.prefix = netip.PrefixFrom(addr, addr.BitLen())
			}
		}
		if err != nil {
			return p, fmt.Errorf("%q is neither an IP address nor a CIDR range such as 10.0.0.0/8", s)
		}
	case "email":
		if local, domain, ok := strings.Cut(text, "@"); !ok || local == "" || !ValidHost(domain) || strings.HasPrefix(domain, "*") {
			return p, fmt.Errorf("%q must be email:NAME@DOMAIN or email:*@DOMAIN, where DOMAIN is a host name", s)
		}
	case "uri":
		p.text = text // paths are case-sensitive
		u, err := url.Parse(strings.TrimSuffix(text, "/**"))
		if err != nil || u.Scheme == "" || u.Host == "" || u.Scheme == memberScheme {
			return p, fmt.Errorf("%q is not a URI with scheme and host", s)
		}
	default:
		return p, fmt.Errorf("%q: a pattern must be dns:, ip:, email: or uri: followed by a name", s)
	}
	return p, nil
}

// host reports whether p allows a host name that is not a wildcard.
func (p pattern) host(name string) bool {
	name = strings.ToLower(name)
	switch {
	case p.kind != "dns":
		return false
	case p.text == "**":
		return true
	case p.text == "*":
		return !strings.Contains(name, ".")
	}
	if suffix, ok := strings.CutPrefix(p.text, "**"); ok {
		return len(name) > len(suffix) && strings.HasSuffix(name, suffix)
	}
	if suffix, ok := strings.CutPrefix(p.text, "*"); ok {
		label, ok := strings.CutSuffix(name, suffix)
		return ok && label != "" && !strings.Contains(label, ".")
	}
	return name == p.text
}

// wildcard reports whether p allows every host that matches *.domain.
func (p pattern) wildcard(domain string) bool {
	domain = "." + strings.ToLower(domain)
	if suffix, ok := strings.CutPrefix(p.text, "**"); ok {
		return p.kind == "dns" && strings.HasSuffix(domain, suffix)
	}
	return p.kind == "dns" && p.text == "*"+domain
}

func (p pattern) address(ip net.IP) bool {
	a, ok := netip.AddrFromSlice(ip)
	return ok && p.kind == "ip" && p.prefix.Contains(a.Unmap())
}

func (p pattern) email(mail string) bool {
	if strings.ContainsFunc(mail, func(r rune) bool { return r <= ' ' || r >= 0x7f }) {
		return false // not a valid mailbox, and unsafe to print
	}
	local, domain, ok := strings.Cut(mail, "@")
	wantLocal, wantDomain, _ := strings.Cut(p.text, "@")
	return p.kind == "email" && ok && local != "" && strings.EqualFold(domain, wantDomain) && (wantLocal == "*" || strings.EqualFold(local, wantLocal))
}

func (p pattern) uri(u *url.URL) bool {
	if p.kind != "uri" || u.Scheme == memberScheme {
		return false
	}
	below, ok := strings.CutSuffix(p.text, "/**")
	return u.String() == below || ok && strings.HasPrefix(u.String(), below+"/") && !strings.Contains(u.Path, "/..")
}

// altNames are the subject alternative names of a certificate.
type altNames struct {
	dns    []string
	ips    []net.IP
	emails []string
	uris   []*url.URL
}

// parseHosts separates host names from IP addresses. It trims whitespace, which users often add
// after commas.
func parseHosts(hosts []string) (altNames, error) {
	var n altNames
	for _, h := range hosts {
		h = strings.TrimSpace(h)
		if ip := net.ParseIP(h); ip != nil {
			n.ips = append(n.ips, ip)
		} else if ValidHost(h) {
			n.dns = append(n.dns, h)
		} else {
			return n, ErrBadName.WithHint("%q is neither a host name nor an IP address%s", h, hostAdvice(h))
		}
	}
	return n, nil
}

// all returns all names as strings.
func (n altNames) all() (out []string) {
	out = append(out, n.dns...)
	for _, ip := range n.ips {
		out = append(out, ip.String())
	}
	out = append(out, n.emails...)
	for _, u := range n.uris {
		out = append(out, u.String())
	}
	return out
}

// hostAdvice returns advice for common mistakes in host names.
func hostAdvice(h string) string {
	_, err := netip.ParsePrefix(h)
	switch {
	case err == nil:
		return ": it is a network, but a certificate must list each address"
	case strings.ContainsFunc(h, func(r rune) bool { return r > unicode.MaxASCII }):
		return ": write non-ASCII names in Punycode (the xn-- form)"
	case strings.ContainsAny(h, ":/"):
		return ": omit the scheme, port and path"
	case ValidHost(strings.TrimSuffix(h, ".")):
		return ": omit the trailing dot"
	}
	return ""
}

const maxAltNames = 100

// allow returns an error if the policy does not allow one of the names.
func (p *Policy) allow(n altNames) error {
	if len(n.all()) > maxAltNames {
		return ErrPolicy.WithHint("the request has %d names; the limit is %d", len(n.all()), maxAltNames)
	}
	for _, h := range n.dns {
		switch {
		case !ValidHost(h):
			return ErrBadName.WithHint("%q is not a valid host name%s", h, hostAdvice(h))
		case net.ParseIP(h) != nil: // some clients would treat it as an address, bypassing the ip: patterns
			return ErrBadName.WithHint("%q is an address; specify it as an IP address, not as a DNS name", h)
		}
		if err := p.allowHost(h); err != nil {
			return err
		}
	}
	for _, ip := range n.ips {
		if err := p.allowName(ip.String(), func(one pattern) bool { return one.address(ip) }); err != nil {
			return err
		}
	}
	for _, m := range n.emails {
		if err := p.allowName(m, func(one pattern) bool { return one.email(m) }); err != nil {
			return err
		}
	}
	for _, u := range n.uris {
		if err := p.allowName(u.String(), func(one pattern) bool { return one.uri(u) }); err != nil {
			return err
		}
	}
	return nil
}

// allowHost returns an error if no pattern allows a host name or wildcard.
func (p *Policy) allowHost(h string) error {
	domain, wild := strings.CutPrefix(h, "*.")
	match := func(one pattern) bool { return wild && one.wildcard(domain) || !wild && one.host(h) }
	err := p.allowName(h, match)
	if wild && !p.Wildcards {
		flags := "--wildcards"
		if err != nil {
			flags = strings.TrimSpace(flags + " " + p.sanFlags(h, match))
		}
		return ErrPolicy.WithHint("%q: this CA allows no wildcards; list the hosts individually%s", h, remedy(flags))
	}
	return err
}

// allowName returns an error unless match returns true for a pattern of the policy.
func (p *Policy) allowName(name string, match func(pattern) bool) error {
	for _, s := range p.SANs {
		one, err := parsePattern(s)
		if err != nil {
			return errors.Join(err, ErrBadPolicy)
		}
		if match(one) {
			return nil
		}
	}
	if len(p.SANs) == 0 {
		return ErrPolicy.WithHint("this CA allows no alternative names, but the request has %q%s", name, remedy(p.sanFlags(name, match)))
	}
	return ErrPolicy.WithHint("%q is not among the names that this CA allows: %s%s", name, strings.Join(p.SANs, ", "), remedy(p.sanFlags(name, match)))
}
