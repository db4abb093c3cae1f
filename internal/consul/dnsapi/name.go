package dnsapi

import (
	"encoding/hex"
	"net/netip"
	"strings"

	"github.com/miekg/dns"

	"holdfast.dev/holdfast/internal/base/ascii"
)

// lookupKind is the type of lookup that a name in our domain represents.
type lookupKind uint8

const (
	kindUnknown     lookupKind = iota // no such name
	kindApex                          // the domain itself
	kindNonTerminal                   // an empty non-terminal: no records, but possibly names below it
	kindNode
	kindService
	kindAddress
)

// queryName is a parsed query name.
type queryName struct {
	kind       lookupKind
	domain     string // the served domain that contains the name
	name       string // node or service name, in lowercase
	tag        string // service tag in lowercase; empty matches any tag
	datacenter string // lowercase; empty means the local datacenter
	address    netip.Addr
	enough     int // number of service addresses beyond which the response does not change; 0 if there is no such number
}

// below reports whether name is domain or a subdomain of it, and returns the number of labels
// before the domain. Both names must be fully qualified. The comparison ignores case.
func below(name, domain string) (labels int, ok bool) {
	all, own := dns.CountLabel(name), dns.CountLabel(domain)
	if all < own || dns.CompareDomainName(name, domain) != own {
		return 0, false
	}
	return all - own, true
}

// parseName parses a fully qualified name. It returns false if the name is not in any of the
// domains. If one domain is below another, the longer domain takes precedence.
func parseName(name string, domains []string) (queryName, bool) {
	var p queryName
	var before int // the number of labels before the domain
	for _, d := range domains {
		if n, ok := below(name, d); ok && (p.domain == "" || n < before) {
			p.domain, before = d, n
		}
	}
	if p.domain == "" {
		return queryName{}, false
	}

	labels := dns.SplitDomainName(name)[:before]
	for i, l := range labels {
		labels[i] = ascii.Lower(plainLabel(l))
	}
	p.parse(labels)

	// A name between the two domains exists, or resolvers would not look below it (RFC 8020).
	if p.kind == kindUnknown || p.kind == kindNonTerminal {
		for _, d := range domains {
			if _, ok := below(d, name); ok {
				return queryName{kind: kindNonTerminal, domain: p.domain}, true
			}
		}
	}
	return p, true
}

// parse parses the labels before the domain: WHAT.KIND[.DATACENTER[.dc]]. After _NAME._TAG the kind
// may be omitted.
func (p *queryName) parse(labels []string) {
	if len(labels) == 0 {
		p.kind = kindApex
		return
	}
	at := len(labels) - 1
	for at >= 0 && !isKind(labels[at]) {
		at--
	}
	var what, where []string
	kind := "service"
	switch {
	case at > 0:
		what, kind, where = labels[:at], labels[at], labels[at+1:]
	case at < 0 && isRFC2782(labels):
		what, where = labels[:2], labels[2:]
	default:
		p.parseNonTerminal(labels)
		return
	}
	if !p.parseDatacenter(where) {
		return
	}
	switch kind {
	case "node":
		p.kind, p.name = kindNode, strings.Join(what, ".")
	case "service":
		p.service(what)
	case "addr":
		p.hexAddress(what)
	}
}

// parseDatacenter parses the labels after the kind, which are either absent or name a datacenter.
func (p *queryName) parseDatacenter(where []string) bool {
	switch {
	case len(where) == 0:
	case len(where) == 1, len(where) == 2 && where[1] == "dc":
		p.datacenter = where[0]
	default:
		return false
	}
	return true
}

// parseNonTerminal parses an empty non-terminal: [KIND.|_PROTOCOL.][DATACENTER[.dc]].
func (p *queryName) parseNonTerminal(labels []string) {
	if isKind(labels[0]) || strings.HasPrefix(labels[0], "_") {
		labels = labels[1:]
	}
	if len(labels) == 1 && labels[0] == "dc" || p.parseDatacenter(labels) {
		p.kind = kindNonTerminal
	}
}

// isRFC2782 reports whether labels begin with an RFC 2782 service name, _NAME._PROTOCOL.
func isRFC2782(labels []string) bool {
	return len(labels) >= 2 && strings.HasPrefix(labels[0], "_") && strings.HasPrefix(labels[1], "_")
}

func isKind(label string) bool { return label == "node" || label == "service" || label == "addr" }

// service parses [TAG.]NAME or _NAME._TAG. In the first form, the tag may contain dots. In the
// second, _tcp matches any tag.
func (p *queryName) service(what []string) {
	last := what[len(what)-1]
	if len(what) == 2 && isRFC2782(what) {
		p.name = what[0][1:]
		if last != "_tcp" {
			p.tag = last[1:]
		}
	} else {
		p.name, p.tag = last, strings.Join(what[:len(what)-1], ".")
	}
	if p.name != "" {
		p.kind = kindService
	}
}

// hexAddress parses a hex-encoded address. Responses use hex-encoded names for instances that have
// no host name.
func (p *queryName) hexAddress(what []string) {
	if len(what) != 1 {
		return
	}
	b, err := hex.DecodeString(what[0])
	if err != nil {
		return
	}
	if a, ok := netip.AddrFromSlice(b); ok {
		p.kind, p.address = kindAddress, a
	}
}

// reverse parses a name below in-addr.arpa or ip6.arpa.
func reverse(name string) (netip.Addr, bool) {
	labels := dns.SplitDomainName(ascii.Lower(name))
	n := len(labels)
	if n < 2 || labels[n-1] != "arpa" {
		return netip.Addr{}, false
	}
	digits := labels[:n-2]
	var text strings.Builder
	for i := len(digits) - 1; i >= 0; i-- {
		text.WriteString(digits[i])
		switch {
		case i == 0:
		case labels[n-2] == "in-addr":
			text.WriteByte('.')
		case (len(digits)-i)%4 == 0:
			text.WriteByte(':')
		}
	}
	a, err := netip.ParseAddr(text.String())
	fits := labels[n-2] == "in-addr" && a.Is4() && len(digits) == 4 || labels[n-2] == "ip6" && a.Is6() && len(digits) == 32
	return a, err == nil && fits && a.Zone() == ""
}

// aboveReverse reports whether name is an ancestor of complete reverse names, such as
// 10.in-addr.arpa.
func aboveReverse(name string) bool {
	digits := dns.CountLabel(name) - 2
	for _, all := range [...]int{4, 32} {
		if 0 < digits && digits < all {
			if _, ok := reverse(strings.Repeat("0.", all-digits) + name); ok {
				return true
			}
		}
	}
	return false
}

// plainLabel decodes the \DDD and \X escapes that miekg/dns uses in a label.
func plainLabel(l string) string {
	if !strings.Contains(l, `\`) {
		return l
	}
	var b strings.Builder
	for i := 0; i < len(l); i++ {
		switch {
		case l[i] != '\\' || i+1 == len(l):
			b.WriteByte(l[i])
		case i+3 < len(l) && isDigit(l[i+1]) && isDigit(l[i+2]) && isDigit(l[i+3]):
			b.WriteByte((l[i+1]-'0')*100 + (l[i+2]-'0')*10 + l[i+3] - '0')
			i += 3
		default:
			i++
			b.WriteByte(l[i])
		}
	}
	return b.String()
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

// isHostName reports whether name is a valid host name for use in responses.
func isHostName(name string) bool {
	if _, ok := dns.IsDomainName(name); !ok || name == "" {
		return false
	}
	for i := range len(name) {
		c := name[i]
		if !(isDigit(c) || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || c == '-' || c == '_' || c == '.') {
			return false
		}
	}
	return true
}
