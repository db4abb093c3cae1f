package dnsapi

import (
	"context"
	"encoding/hex"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"holdfast.dev/holdfast/internal/store/catalog"
)

func hexName(ip netip.Addr) string { return hex.EncodeToString(ip.AsSlice()) }

// metaRecords returns the metadata of a node as TXT records: KEY=VALUE as in RFC 1464, or only the
// value if the key begins with rfc1035-.
func metaRecords(owner string, meta map[string]string, ttl uint32) []dns.RR {
	var records []dns.RR
	for _, k := range slices.Sorted(maps.Keys(meta)) {
		text := meta[k]
		if !strings.HasPrefix(strings.ToLower(k), "rfc1035-") {
			text = quoteKey(k) + "=" + text
		}
		records = append(records, &dns.TXT{Hdr: header(owner, dns.TypeTXT, ttl), Txt: chunks(text)})
	}
	return records
}

// quoteKey escapes the special characters of RFC 1464 with a grave accent.
func quoteKey(k string) string {
	return strings.ReplaceAll(strings.ReplaceAll(k, "`", "``"), "=", "`=")
}

// chunks splits a text into the strings of a TXT record, of at most 255 bytes each, escaped for
// miekg/dns.
func chunks(text string) []string {
	var parts []string
	for len(text) > 255 {
		parts = append(parts, escape(text[:255]))
		text = text[255:]
	}
	return append(parts, escape(text))
}

// escape escapes backslashes. miekg/dns escapes quotation marks itself.
func escape(text string) string { return strings.ReplaceAll(text, `\`, `\\`) }

// reverseLookup answers queries for reverse names and their ancestors. For any other name, the
// result is empty and has no SOA.
func (s *Server) reverseLookup(ctx context.Context, q dns.Question) (sections, error) {
	no := func(rcode int, zone string) sections {
		return sections{rcode: rcode, ns: []dns.RR{s.soa(zone, s.domains[0])}}
	}
	address, ok := reverse(q.Name)
	if !ok {
		if aboveReverse(q.Name) {
			return no(dns.RcodeSuccess, q.Name), nil
		}
		return sections{}, nil
	}
	f, err := s.pointer(ctx, address, q.Name)
	// Use the parent of the name as the zone, because resolvers ignore an SOA that is not an
	// ancestor of the name.
	_, zone, _ := strings.Cut(q.Name, ".")
	switch {
	case err != nil:
		return f, err
	case len(f.answer) == 0:
		return no(dns.RcodeNameError, zone), nil
	case q.Qtype != dns.TypePTR && q.Qtype != dns.TypeANY:
		return no(dns.RcodeSuccess, zone), nil
	}
	return f, nil
}

// pointer returns the PTR records for an address. It looks for matching nodes first, and for
// services only if no node matches.
func (s *Server) pointer(ctx context.Context, address netip.Addr, owner string) (sections, error) {
	part := catalog.Part{Address: address.Unmap()}
	is := func(text string) bool {
		ip, ok := catalog.ParseAddress(text)
		return ok && !ip.IsUnspecified() && ip == part.Address
	}
	domain, ttl := s.domains[0], seconds(s.o.NodeTTL)
	var f sections
	found, err := s.lookupPart(ctx, catalog.Query{Kind: catalog.QueryNodes}, part)
	if err != nil {
		return f, err
	}
	for i := range found.Nodes {
		if name := s.nodeName(&found.Nodes[i], domain); name != "" && is(found.Nodes[i].Address) {
			f.answer = append(f.answer, &dns.PTR{Hdr: header(owner, dns.TypePTR, ttl), Ptr: name})
		}
	}
	if len(f.answer) > 0 {
		return f, nil
	}
	if found, err = s.lookupPart(ctx, catalog.Query{Kind: catalog.QueryServiceNames}, part); err != nil {
		return f, err
	}
	seen := map[string]bool{}
	for i := range found.Services {
		service := &found.Services[i]
		if service.Address == "" || !is(service.Address) {
			continue
		}
		if name := service.Name + ".service." + domain; !seen[name] && isHostName(name) {
			seen[name] = true
			f.answer = append(f.answer, &dns.PTR{Hdr: header(owner, dns.TypePTR, ttl), Ptr: name})
		}
	}
	return f, nil
}
