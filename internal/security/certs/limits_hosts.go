package certs

import (
	"net"
	"net/url"
	"slices"
	"strings"
)

// HostSource says how the alternative names of Limits are determined.
type HostSource string

const (
	// HostsListed means that Limits.Hosts is complete.
	HostsListed HostSource = "list"
	// HostsFromNames means that the limits also allow the alternative names that match Limits.Names.
	// Earlier releases ignore the source, so they allow fewer names, and never more.
	HostsFromNames HostSource = "names"
)

// HostsOfNames returns the hosts of a requester that may use only the given names. The source is
// HostsListed if the patterns express all of the names.
func HostsOfNames(names []string) (hosts []string, source HostSource) {
	source = HostsListed
	for _, name := range names {
		if host, ok := exactPattern(name); ok {
			hosts = append(hosts, host)
		} else {
			source = HostsFromNames
		}
	}
	return hosts, source
}

// exactPattern returns the pattern that allows only the alternative name with the given text.
func exactPattern(name string) (string, bool) {
	kind := "dns:"
	switch {
	case strings.ContainsAny(name, "*{"): // a wildcard, or a placeholder for a claim
		return "", false
	case net.ParseIP(name) != nil:
		kind = "ip:"
	case strings.Contains(name, "://"):
		kind = "uri:"
	case strings.Contains(name, "@"):
		kind = "email:"
	case !ValidHost(name):
		return "", false
	}
	_, err := parsePattern(kind + name)
	return kind + name, err == nil
}

// MayHaveCopiedHosts reports whether an earlier release may have copied l.Hosts from the CA's policy.
// Such limits keep their hosts when the request that created them is repeated.
func (l *Limits) MayHaveCopiedHosts() bool {
	return l.HostSource == "" && !l.listsOnlyNames()
}

// listsOnlyNames reports whether l.Hosts contains nothing but l.Names.
func (l *Limits) listsOnlyNames() bool {
	hosts, _ := HostsOfNames(l.Names)
	return slices.Equal(l.Hosts, hosts)
}

// beyondNames returns the alternative names that l.Names does not match. A pattern matches only names
// of its own kind, so that *.example.com allows no mailbox.
func (l *Limits) beyondNames(n altNames) altNames {
	for _, pattern := range l.Names {
		switch {
		case strings.Trim(pattern, "*") == "":
			// Any user name is not any host.
		case net.ParseIP(pattern) != nil:
			n.ips = without(n.ips, net.ParseIP(pattern).Equal)
		case strings.Contains(pattern, "://"):
			n.uris = without(n.uris, func(u *url.URL) bool { return MatchText(pattern, u.String()) })
		case strings.Contains(pattern, "@"):
			n.emails = without(n.emails, func(mail string) bool { return MatchText(pattern, mail) })
		default:
			n.dns = without(n.dns, func(host string) bool { return MatchText(strings.ToLower(pattern), strings.ToLower(host)) })
		}
	}
	return n
}

func without[T any](list []T, match func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), match)
}

// AllowsEveryHost reports whether l leaves the hosts of a CA unrestricted. If the policy allows whole
// domains, those decide. The result is false for a CA with a single name, which no grant can narrow.
func (l *Limits) AllowsEveryHost(p *Policy) bool {
	allowed, granted := parsePatterns(p.SANs), parsePatterns(l.Hosts)
	if len(allowed) == 0 || len(allowed) == 1 && allowed[0].isExact() {
		return false
	}

	domains := without(allowed, func(one pattern) bool { return one.kind != "dns" || one.isExact() })
	if len(domains) > 0 {
		allowed = domains
	}
	for _, one := range allowed {
		if !slices.ContainsFunc(granted, func(g pattern) bool { return g.covers(one) }) {
			return false
		}
	}
	return true
}

// parsePatterns parses stored patterns, which were validated when they were stored. It omits those
// with placeholders.
func parsePatterns(texts []string) (list []pattern) {
	for _, text := range texts {
		if one, err := parsePattern(text); err == nil {
			list = append(list, one)
		}
	}
	return list
}

// isExact reports whether p allows a single name.
func (p pattern) isExact() bool {
	if p.kind == "ip" {
		return p.prefix.IsSingleIP()
	}
	return !strings.Contains(p.text, "*")
}

// covers reports whether p allows every name that other allows.
func (p pattern) covers(other pattern) bool {
	switch {
	case p.kind != other.kind:
		return false
	case p.kind == "ip":
		return p.prefix.Bits() <= other.prefix.Bits() && p.prefix.Contains(other.prefix.Addr())
	case p.kind == "dns" && strings.HasPrefix(other.text, "**") && !strings.HasPrefix(p.text, "**"):
		return false // other allows several labels
	case p.kind == "dns":
		return p.host(other.text) // the wildcard of other counts as a label
	}
	return MatchText(p.text, other.text)
}
