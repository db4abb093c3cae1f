package dnsapi

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// recursorAddress returns the host:port of a recursor. The default port is 53.
func recursorAddress(text string) (string, error) {
	if ip, err := netip.ParseAddr(strings.Trim(text, "[]")); err == nil {
		return net.JoinHostPort(ip.String(), "53"), nil
	}
	if a, err := netip.ParseAddrPort(text); err == nil && a.Port() != 0 {
		return a.String(), nil
	}
	return "", ErrOptions.WithHint("specify each recursor as an IP address with an optional port: 10.0.0.1, 10.0.0.1:53, [::1]:53")
}

// forward relays m to a recursor. The EDNS settings for DNSSEC and client subnet are forwarded in
// both directions. Without the DO bit the response would have no signatures, and a validating
// client would reject every signed name.
func (s *Server) forward(ctx context.Context, m, r *dns.Msg, network string) {
	question := &dns.Msg{Question: m.Question}
	question.Id = uint16(s.o.Intn(1 << 16))
	question.RecursionDesired, question.CheckingDisabled, question.AuthenticatedData = m.RecursionDesired, m.CheckingDisabled, m.AuthenticatedData
	asked := m.IsEdns0()
	question.SetEdns0(maxUDP, asked != nil && asked.Do())
	question.IsEdns0().Option = forwardedOptions(asked, dns.EDNS0SUBNET)
	answer := s.exchange(ctx, question, network)
	if answer == nil {
		r.Rcode = dns.RcodeServerFailure
		return
	}
	r.Rcode, r.Answer, r.Ns, r.Truncated = answer.Rcode&0xf, answer.Answer, answer.Ns, answer.Truncated
	r.AuthenticatedData = answer.AuthenticatedData
	r.Extra = slices.DeleteFunc(slices.Clone(answer.Extra), isOPT)
	if asked != nil {
		r.SetEdns0(maxUDP, asked.Do())
		r.IsEdns0().Option = forwardedOptions(answer.IsEdns0(), dns.EDNS0SUBNET, dns.EDNS0EDE)
	}
}

// forwardedOptions returns the options of an OPT record whose code is in codes. All other options
// are hop-by-hop.
func forwardedOptions(opt *dns.OPT, codes ...uint16) []dns.EDNS0 {
	if opt == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(opt.Option), func(o dns.EDNS0) bool { return !slices.Contains(codes, o.Option()) })
}

// recurse queries the recursors for the target of one of our CNAMEs.
func (s *Server) recurse(ctx context.Context, name string, qtype uint16) sections {
	if len(s.o.Recursors) == 0 {
		return sections{}
	}
	question := new(dns.Msg).SetQuestion(name, qtype)
	question.Id = uint16(s.o.Intn(1 << 16))
	question.SetEdns0(maxUDP, false)
	answer := s.exchange(ctx, question, "udp")
	if answer == nil || answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError {
		return sections{}
	}
	f := sections{rcode: answer.Rcode, answer: answer.Answer}
	if f.rcode != 0 || len(f.answer) == 0 {
		f.ns = answer.Ns // the SOA determines how long the response may be cached
	}
	return f
}

// exchange tries the recursors in turn until one responds. If a UDP response is truncated, the
// query is retried over TCP.
func (s *Server) exchange(ctx context.Context, question *dns.Msg, network string) *dns.Msg {
	for _, address := range s.o.Recursors {
		client, asked := dns.Client{Net: network, UDPSize: maxUDP, Timeout: s.o.RecursorTime}, question
		answer, _, err := client.ExchangeContext(ctx, asked, address)
		if err == nil && lacksEDNS(answer) {
			asked = withoutEDNS(question)
			answer, _, err = client.ExchangeContext(ctx, asked, address)
		}
		if err == nil && answer.Truncated && network == "udp" {
			client.Net = "tcp"
			if whole, _, e := client.ExchangeContext(ctx, asked, address); e == nil {
				answer = whole
			}
		}
		switch {
		case err != nil:
			s.o.Log.Debug("recursor did not respond", "recursor", address, "error", err)
		case answer.Id != question.Id || len(answer.Question) != 1 || answer.Question[0] != question.Question[0]:
			s.o.Log.Debug("recursor response does not match the query", "recursor", address)
		case answer.Rcode == dns.RcodeServerFailure || answer.Rcode == dns.RcodeRefused:
		default:
			return answer
		}
	}
	return nil
}

// lacksEDNS reports whether a response indicates that the server does not support EDNS (RFC 6891,
// section 7).
func lacksEDNS(answer *dns.Msg) bool {
	return answer.IsEdns0() == nil && (answer.Rcode == dns.RcodeFormatError || answer.Rcode == dns.RcodeNotImplemented)
}

func withoutEDNS(question *dns.Msg) *dns.Msg {
	m := *question
	m.Extra = slices.DeleteFunc(slices.Clone(m.Extra), isOPT)
	return &m
}
