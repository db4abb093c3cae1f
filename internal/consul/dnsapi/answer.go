package dnsapi

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// maxChain is the maximum number of consecutive CNAMEs that are followed within our own domain.
const maxChain = 3

// maxHosts is the maximum number of SRV target host names that are resolved for one response.
const maxHosts = 5

// sections holds the sections of a DNS response.
type sections struct {
	rcode             int
	answer, ns, extra []dns.RR
	soa               bool // add the SOA of the domain to the authority section
}

// answer fills in r from the catalog or from a recursor.
func (s *Server) answer(ctx context.Context, m, r *dns.Msg, network string) {
	q := m.Question[0]
	p, ours := parseName(q.Name, s.domains)
	if s.o.Answered != nil && (ours || endsIn(q.Name, "arpa.")) {
		defer s.o.Answered(!ours, s.o.Now())
	}
	var found sections
	var err error
	if ours {
		if network == "udp" && m.IsEdns0() == nil {
			p.enough = s.o.UDPAnswers + 1 // the additional address tells fit that the response is shortened
		}
		found, err = s.resolve(ctx, p, q.Name, q.Qtype, 0)
	} else {
		found, err = s.reverseLookup(ctx, q)
		if err == nil && len(found.answer) == 0 {
			if len(s.o.Recursors) > 0 && (m.RecursionDesired || len(found.ns) == 0) {
				s.forward(ctx, m, r, network)
				return
			}
			if len(found.ns) == 0 {
				r.Rcode = dns.RcodeRefused
				return
			}
		}
	}
	if err != nil {
		s.o.Log.Debug("DNS query failed", "type", dns.TypeToString[q.Qtype], "error", err)
		r.Rcode = dns.RcodeServerFailure
		if fault.From(err).Kind == fault.Denied {
			r.Rcode = dns.RcodeRefused
		}
		return
	}
	r.Authoritative = true
	r.Rcode, r.Answer, r.Ns, r.Extra = found.rcode, found.answer, found.ns, found.extra
	if found.soa {
		r.Ns = append(r.Ns, s.soa(p.domain, p.domain))
	}
}

// soa returns the SOA record of a domain.
func (s *Server) soa(owner, domain string) dns.RR {
	o := s.o.SOA
	return &dns.SOA{ // resolvers cache negative responses for the minimum of the SOA's TTL and Minttl
		Hdr: header(owner, dns.TypeSOA, uint32(o.MinTTL)), Ns: "ns." + domain, Mbox: "hostmaster." + domain,
		Serial: uint32(s.o.Now().Unix()), Refresh: uint32(o.Refresh), Retry: uint32(o.Retry), Expire: uint32(o.Expire), Minttl: uint32(o.MinTTL),
	}
}

func header(owner string, rrtype uint16, ttl uint32) dns.RR_Header {
	return dns.RR_Header{Name: owner, Rrtype: rrtype, Class: dns.ClassINET, Ttl: ttl}
}

func seconds(d time.Duration) uint32 {
	return uint32(min(d/time.Second, 1<<31-1))
}

// resolve answers a query for a name in our domain. owner is the name as spelled in the query.
func (s *Server) resolve(ctx context.Context, p queryName, owner string, qtype uint16, depth int) (sections, error) {
	if p.datacenter != "" && p.datacenter != ascii.Lower(s.o.Datacenter) {
		p.kind = kindUnknown
	}
	switch p.kind {
	case kindApex:
		return s.apex(ctx, p, owner, qtype)
	case kindNonTerminal: // resolvers that use QNAME minimization continue only if this name exists (RFC 9156)
		return sections{soa: true}, nil
	case kindNode:
		return s.node(ctx, p, owner, qtype, depth)
	case kindService:
		return s.service(ctx, p, owner, qtype, depth)
	case kindAddress:
		return orNoData(sections{answer: addressRecords(owner, p.address.String(), qtype, seconds(s.o.NodeTTL))}), nil
	case kindUnknown:
	}
	return unknown(false), nil
}

// orNoData returns f, or a NODATA response if f has no records. NODATA includes the SOA so that
// resolvers can cache it.
func orNoData(f sections) sections {
	f.soa = f.soa || len(f.answer) == 0
	return f
}

// unknown returns the response for a name without records: NXDOMAIN, or NODATA if there are names
// below it (RFC 8020).
func unknown(below bool) sections {
	if below {
		return sections{soa: true}
	}
	return sections{rcode: dns.RcodeNameError, soa: true}
}

// endsIn reports whether name is a subdomain of end.
func endsIn(name, end string) bool { return strings.HasSuffix(ascii.Lower(name), "."+end) }

// lookup queries the directory with a stale read. If the result is older than MaxStale, lookup
// repeats the query as a consistent read.
func (s *Server) lookup(ctx context.Context, kind catalog.Kind, name string) (core.Answer, error) {
	return s.lookupPart(ctx, catalog.Query{Kind: kind, Name: name}, catalog.Part{})
}

// lookupPart is like lookup. The answer contains at least the given part.
func (s *Server) lookupPart(ctx context.Context, q catalog.Query, part catalog.Part) (core.Answer, error) {
	r := core.LookupRequest{Query: q, Part: part, Serializable: s.o.MaxStale > 0, Shared: true}
	found, err := s.o.Directory.Lookup(ctx, s.o.Who, r)
	if err == nil && r.Serializable && found.LastContact > s.o.MaxStale {
		r.Serializable = false
		found, err = s.o.Directory.Lookup(ctx, s.o.Who, r)
	}
	return found, err
}

// apex answers queries for the domain itself.
func (s *Server) apex(ctx context.Context, p queryName, owner string, qtype uint16) (sections, error) {
	if qtype != dns.TypeSOA && qtype != dns.TypeNS && qtype != dns.TypeANY {
		return sections{soa: true}, nil
	}
	ns, extra, err := s.nameServers(ctx, p, owner)
	if err != nil {
		return sections{}, err
	}
	switch qtype {
	case dns.TypeSOA:
		return sections{answer: []dns.RR{s.soa(owner, p.domain)}, ns: ns, extra: extra}, nil
	case dns.TypeNS:
		return orNoData(sections{answer: ns, extra: extra}), nil
	}
	return sections{answer: append([]dns.RR{s.soa(owner, p.domain)}, ns...), extra: extra}, nil
}

// nameServers returns NS records for up to three servers, chosen from the healthy instances of the
// "consul" service.
func (s *Server) nameServers(ctx context.Context, p queryName, owner string) (ns, extra []dns.RR, err error) {
	found, err := s.lookup(ctx, catalog.QueryInstances, "consul")
	if err != nil {
		return nil, nil, err
	}
	ttl := seconds(s.o.NodeTTL)
	seen := map[string]bool{}
	for _, i := range s.healthy(found.Instances, "") {
		target := s.nodeName(&i.Node, p.domain)
		if target == "" || seen[target] || len(ns) == 3 {
			continue
		}
		seen[target] = true
		ns = append(ns, &dns.NS{Hdr: header(owner, dns.TypeNS, ttl), Ns: target})
		extra = append(extra, addressRecords(target, i.Node.Address, dns.TypeANY, ttl)...)
	}
	return ns, extra, nil
}

// nodeName returns the DNS name of a node in domain, or "" if that name would be invalid.
func (s *Server) nodeName(n *catalog.Node, domain string) string {
	name := n.Name + ".node." + s.o.Datacenter + "." + domain
	if !isHostName(n.Name) || !isHostName(name) {
		return ""
	}
	return name
}

// node answers a node lookup with the node's address and metadata.
func (s *Server) node(ctx context.Context, p queryName, owner string, qtype uint16, depth int) (sections, error) {
	found, err := s.lookup(ctx, catalog.QueryNode, p.name)
	if err != nil {
		return sections{}, err
	}
	if len(found.Nodes) == 0 {
		if found, err = s.lookup(ctx, catalog.QueryNodes, ""); err != nil {
			return sections{}, err
		}
		return unknown(slices.ContainsFunc(found.Nodes, func(n catalog.Node) bool { return endsIn(n.Name, p.name) })), nil
	}
	n, ttl := &found.Nodes[0], seconds(s.o.NodeTTL)
	address := ofFamily(qtype, n.Address, n.TaggedAddresses["lan_ipv4"], n.TaggedAddresses["lan_ipv6"])
	f := s.follow(ctx, addressRecords(owner, address, qtype, ttl), qtype, depth)
	texts := metaRecords(owner, n.Meta, ttl)
	if qtype == dns.TypeTXT || qtype == dns.TypeANY {
		f.answer = append(f.answer, texts...)
	} else if !s.o.WithoutTexts {
		f.extra = texts
	}
	return orNoData(f), nil
}

// addressRecords returns the record for an address, if the address matches the type. A host name
// becomes a CNAME. An unspecified address, such as 0.0.0.0, has no record, because no client can
// connect to it.
func addressRecords(owner, address string, qtype uint16, ttl uint32) []dns.RR {
	ip, ok := catalog.ParseAddress(address)
	if !ok {
		if !isHostName(address) || qtype != dns.TypeA && qtype != dns.TypeAAAA && qtype != dns.TypeANY && qtype != dns.TypeCNAME {
			return nil
		}
		return []dns.RR{&dns.CNAME{Hdr: header(owner, dns.TypeCNAME, ttl), Target: dns.Fqdn(address)}}
	}
	switch {
	case ip.IsUnspecified():
	case ip.Is4() && (qtype == dns.TypeA || qtype == dns.TypeANY):
		return []dns.RR{&dns.A{Hdr: header(owner, dns.TypeA, ttl), A: ip.AsSlice()}}
	case ip.Is6() && (qtype == dns.TypeAAAA || qtype == dns.TypeANY):
		return []dns.RR{&dns.AAAA{Hdr: header(owner, dns.TypeAAAA, ttl), AAAA: ip.AsSlice()}}
	}
	return nil
}

// follow builds a response from records. If the answer is a CNAME, follow adds the target's records
// from the catalog or a recursor.
func (s *Server) follow(ctx context.Context, records []dns.RR, qtype uint16, depth int) sections {
	if len(records) != 1 || qtype == dns.TypeCNAME || depth >= maxChain {
		return sections{answer: records}
	}
	alias, ok := records[0].(*dns.CNAME)
	if !ok {
		return sections{answer: records}
	}
	var f sections
	if p, ours := parseName(alias.Target, s.domains); !ours {
		f = s.recurse(ctx, alias.Target, qtype)
	} else if target, err := s.resolve(ctx, p, alias.Target, qtype, depth+1); err == nil {
		f = sections{rcode: target.rcode, answer: target.answer, soa: target.soa}
	}
	f.answer = slices.Concat(records, f.answer)
	return f
}

// service answers a service lookup with the healthy instances.
func (s *Server) service(ctx context.Context, p queryName, owner string, qtype uint16, depth int) (sections, error) {
	found, err := s.lookup(ctx, catalog.QueryInstances, p.name)
	if err != nil {
		return sections{}, err
	}
	instances := s.healthy(found.Instances, p.tag)
	if len(instances) == 0 {
		tagBelow := func(i catalog.Instance) bool {
			return slices.ContainsFunc(i.Service.Tags, func(t string) bool { return endsIn(t, p.tag) })
		}
		protocol := p.tag == "" && p.name[0] == '_' // _web._tcp.service is below _tcp.service
		return unknown(protocol || p.tag != "" && slices.ContainsFunc(found.Instances, tagBelow)), nil
	}
	ttl := seconds(s.serviceTTL(p.name))
	if qtype == dns.TypeSRV {
		return orNoData(s.targets(ctx, instances, p.domain, owner, ttl)), nil
	}
	var f sections
	var alias []dns.RR
	seen := map[string]bool{}
	for _, i := range instances {
		if p.enough > 0 && len(f.answer) >= p.enough {
			break
		}
		address := addressOf(i, qtype)
		if seen[address] {
			continue
		}
		seen[address] = true
		for _, rr := range addressRecords(owner, address, qtype, ttl) {
			if rr.Header().Rrtype == dns.TypeCNAME {
				alias = []dns.RR{rr} // a name with a CNAME can have no other records
			} else {
				f.answer = append(f.answer, rr)
			}
		}
	}
	if s.o.AddressLimit > 0 {
		f.answer = f.answer[:min(len(f.answer), s.o.AddressLimit)]
	}
	if len(f.answer) == 0 {
		f = s.follow(ctx, alias, qtype, depth)
	}
	return orNoData(f), nil
}

// addressOf returns an instance's address for the given record type. If the instance has no
// address, addressOf returns the node's address.
func addressOf(i *catalog.Instance, qtype uint16) string {
	address, own, node := i.Service.Address, i.Service.TaggedAddresses, i.Node.TaggedAddresses
	if ip, ok := catalog.ParseAddress(address); address == "" || ok && ip.IsUnspecified() {
		address = ofFamily(qtype, i.Node.Address, node["lan_ipv4"], node["lan_ipv6"])
	}
	return ofFamily(qtype, address, own["lan_ipv4"].Address, own["lan_ipv6"].Address)
}

// ofFamily selects the address for an A or AAAA query. A dual-stack node or service has both
// addresses among its tagged addresses.
func ofFamily(qtype uint16, address, v4, v6 string) string {
	tagged := v4
	if qtype == dns.TypeAAAA {
		tagged = v6
	}
	if tagged == address || qtype != dns.TypeA && qtype != dns.TypeAAAA {
		return address
	}
	if ip, ok := catalog.ParseAddress(tagged); ok && !ip.IsUnspecified() && ip.Is4() == (qtype == dns.TypeA) {
		return tagged
	}
	return address
}

// serviceTTL returns the TTL for a service. An exact name match takes precedence over the longest
// matching prefix, which takes precedence over the * wildcard.
func (s *Server) serviceTTL(name string) time.Duration {
	best, longest := time.Duration(0), -1
	for pattern, ttl := range s.o.ServiceTTL {
		if ascii.Lower(pattern) == name {
			return ttl
		}
		prefix, ok := strings.CutSuffix(pattern, "*")
		if ok && len(prefix) > longest && strings.HasPrefix(name, ascii.Lower(prefix)) {
			best, longest = ttl, len(prefix)
		}
	}
	return best
}

// healthy returns the instances that have the tag and no critical check, in random order.
func (s *Server) healthy(all []catalog.Instance, tag string) []*catalog.Instance {
	fit := make([]*catalog.Instance, 0, len(all))
	for i := range all {
		status := statusOf(all[i].Checks)
		if status == "critical" || s.o.OnlyPassing && status != "passing" || tag != "" && !hasTag(all[i].Service.Tags, tag) {
			continue
		}
		fit = append(fit, &all[i])
	}
	for i := len(fit) - 1; i > 0; i-- {
		j := s.o.Intn(i + 1)
		fit[i], fit[j] = fit[j], fit[i]
	}
	return fit
}

// statusOf returns the worst status among checks.
func statusOf(checks []catalog.Check) string {
	status := "passing"
	for i := range checks {
		switch checks[i].Status {
		case "critical":
			return "critical"
		case "warning":
			status = "warning"
		}
	}
	return status
}

func hasTag(tags []string, tag string) bool {
	for _, t := range tags {
		if strings.EqualFold(t, tag) {
			return true
		}
	}
	return false
}

// targets returns SRV records with the addresses of their targets.
func (s *Server) targets(ctx context.Context, instances []*catalog.Instance, domain, owner string, ttl uint32) sections {
	type key struct {
		target string
		port   int
	}
	var f sections
	var aliases, texts []dns.RR // placed after all addresses, because HAProxy stops reading at the first record of another type
	seen, described := map[key]bool{}, map[string]bool{}
	ctx, cancel := context.WithTimeout(ctx, s.o.RecursorTime) // shared by all lookups, because the response is useful even without these addresses
	defer cancel()
	hosts := 0
	for i := range instances {
		target, addresses, meta := s.target(instances[i], domain, ttl)
		k := key{target, instances[i].Service.Port}
		if target == "" || seen[k] || k.port < 0 || k.port > 65535 {
			continue
		}
		seen[k] = true
		f.answer = append(f.answer, &dns.SRV{
			Hdr: header(owner, dns.TypeSRV, ttl), Priority: 1, Weight: weight(instances[i]), Port: uint16(k.port), Target: target,
		})
		if !described[target] {
			described[target] = true
			if len(addresses) == 0 && hosts < maxHosts {
				hosts++
				addresses = s.addressesOf(ctx, target)
			}
			if slices.ContainsFunc(addresses, func(rr dns.RR) bool { return !isAddress(rr) }) {
				aliases, addresses = append(aliases, addresses...), nil
			}
			f.extra = append(f.extra, addresses...)
			texts = append(texts, meta...)
		}
	}
	f.extra = append(f.extra, aliases...)
	if !s.o.WithoutTexts {
		f.extra = append(f.extra, texts...)
	}
	return f
}

// addressesOf returns the address records of a host name, with its CNAMEs, from the catalog or from
// a recursor.
func (s *Server) addressesOf(ctx context.Context, host string) []dns.RR {
	for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA} {
		var f sections
		if p, ours := parseName(host, s.domains); !ours {
			f = s.recurse(ctx, host, qtype)
		} else if found, err := s.resolve(ctx, p, host, qtype, 0); err == nil {
			f = found
		}
		if slices.ContainsFunc(f.answer, isAddress) {
			return f.answer
		}
	}
	return nil
}

// target returns the SRV target for an instance, which is its node's name, its hex-encoded address
// or its host name.
func (s *Server) target(i *catalog.Instance, domain string, ttl uint32) (name string, addresses, meta []dns.RR) {
	address := addressOf(i, dns.TypeSRV)
	ip, ok := catalog.ParseAddress(address)
	switch {
	case ok && ip.IsUnspecified(), !ok && !isHostName(address):
		return "", nil, nil
	case !ok:
		return dns.Fqdn(address), nil, nil
	}
	if address == i.Node.Address {
		if name = s.nodeName(&i.Node, domain); name != "" {
			return name, addressRecords(name, address, dns.TypeANY, ttl), metaRecords(name, i.Node.Meta, ttl)
		}
	}
	name = hexName(ip) + ".addr." + s.o.Datacenter + "." + domain
	return name, addressRecords(name, address, dns.TypeANY, ttl), nil
}

func weight(i *catalog.Instance) uint16 {
	w := i.Service.Weights
	if w == (catalog.Weights{}) {
		return 1
	}
	chosen := w.Passing
	if statusOf(i.Checks) == "warning" {
		chosen = w.Warning
	}
	return uint16(min(max(chosen, 0), 65535))
}
