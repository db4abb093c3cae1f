package dnsapi

import (
	"slices"
	"sort"

	"github.com/miekg/dns"
)

// minRecord is the minimum size of a record in bytes: the root name, type, class, TTL and length.
const minRecord = 11

// fit truncates a response to the size that the client accepts. A UDP response is at most maxSize
// bytes.
func (s *Server) fit(r *dns.Msg, opt *dns.OPT, network string, maxSize int) {
	size := dns.MaxMsgSize - 1
	if network == "udp" {
		size = dns.MinMsgSize
		if opt != nil {
			size = min(max(int(opt.UDPSize()), dns.MinMsgSize), maxSize)
		} else if r.Authoritative && len(r.Answer) > s.o.UDPAnswers && !slices.ContainsFunc(r.Answer, needsAllRecords) {
			*r = *firstAnswers(r, s.o.UDPAnswers)
			r.Truncated = r.Truncated || s.o.Truncate
		}
	}
	plain := *r
	plain.Compress = false // the uncompressed length is cheap to compute
	if plain.Len() <= size || r.Len() <= size {
		return
	}
	bare := *r
	bare.Extra = nil
	if opt := r.IsEdns0(); opt != nil {
		bare.Extra = []dns.RR{opt}
	}
	if bare.Len() <= size {
		addExtra(&bare, r.Extra, size)
		*r = bare
		return
	}
	// Some answer records must be dropped. Keep the target addresses of the remaining records,
	// because load balancers use them and would need a separate query for each missing address.
	r.Extra = slices.DeleteFunc(slices.Clone(r.Extra), func(rr dns.RR) bool { return !isAddress(rr) && !isOPT(rr) })
	all := r.Answer
	*r = *firstAnswers(r, min(len(all), size/minRecord)) // apply a cheap upper bound first, because there may be thousands of records
	n := largestFitting(len(r.Answer), func(n int) bool { return firstAnswers(r, n).Len() <= size })
	*r = *firstAnswers(r, n)
	// A client can use any subset of a service's addresses, and HAProxy ignores an address response
	// with TC set. Address responses therefore have TC set only under the same conditions as in
	// Consul.
	someAddresses := r.Authoritative && 0 < n && n < len(all) && isAddress(all[n-1]) && isAddress(all[n])
	r.Truncated = r.Truncated || s.o.Truncate || !someAddresses
	if r.Len() > size {
		r.Ns = nil
	}
}

// addExtra adds as many additional records to m as fit alongside its OPT record. Omitting
// additional records does not set TC.
func addExtra(m *dns.Msg, records []dns.RR, size int) {
	opt, all := m.Extra, slices.DeleteFunc(slices.Clone(records), isOPT)
	n := largestFitting(len(all), func(n int) bool {
		m.Extra = slices.Concat(all[:n], opt)
		return m.Len() <= size
	})
	m.Extra = slices.Concat(all[:n], opt)
}

// largestFitting returns the largest number up to n for which fits returns true. The fits function
// must be monotonic: if fits(i) is true, fits(j) must be true for all j < i. fits(0) is assumed to
// be true.
func largestFitting(n int, fits func(int) bool) int {
	return sort.Search(n, func(i int) bool { return !fits(i + 1) })
}

// firstAnswers returns a copy of r with only the first n answers and the additional records for
// them.
func firstAnswers(r *dns.Msg, n int) *dns.Msg {
	m := *r
	m.Answer = r.Answer[:n]
	named := map[string]bool{}
	for _, rr := range m.Answer {
		switch t := rr.(type) {
		case *dns.SRV:
			named[t.Target] = true
		case *dns.NS:
			named[t.Ns] = true
		}
	}
	for _, rr := range r.Extra {
		if alias, ok := rr.(*dns.CNAME); ok && named[alias.Hdr.Name] {
			named[alias.Target] = true
		}
	}
	m.Extra = slices.DeleteFunc(slices.Clone(r.Extra), func(rr dns.RR) bool { return !isOPT(rr) && !named[rr.Header().Name] })
	return &m
}

func isAddress(rr dns.RR) bool {
	return rr.Header().Rrtype == dns.TypeA || rr.Header().Rrtype == dns.TypeAAAA
}

// needsAllRecords reports whether a client needs all records of this type, not just some of them.
func needsAllRecords(rr dns.RR) bool {
	return rr.Header().Rrtype == dns.TypeTXT || rr.Header().Rrtype == dns.TypePTR
}

func isOPT(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeOPT }
