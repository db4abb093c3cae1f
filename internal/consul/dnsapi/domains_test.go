package dnsapi

import (
	"net"
	"testing"

	"github.com/miekg/dns"
)

func TestDomainBelowAnotherResolves(t *testing.T) {
	t.Parallel()
	for _, domains := range [][2]string{{"consul", "test.eu.consul"}, {"test.eu.consul", "consul"}} {
		o := options(probed())
		o.Domain, o.AltDomain = domains[0], domains[1]
		address := stand(t, o)

		for name, want := range map[string]struct{ rcode, answers int }{
			"web.service.consul":             {dns.RcodeSuccess, 1},
			"web.service.TEST.eu.consul":     {dns.RcodeSuccess, 1},
			"web.service.dc1.test.eu.consul": {dns.RcodeSuccess, 1},
			"dev1.node.test.eu.consul":       {dns.RcodeSuccess, 1},
			"eu.consul":                      {dns.RcodeSuccess, 0},
			"web.service.dc-test.eu.consul":  {dns.RcodeNameError, 0},
		} {
			if r := ask(t, address, name, dns.TypeA, edns); r.Rcode != want.rcode || len(r.Answer) != want.answers {
				t.Errorf("%s in %q: code %d with %d answers, want %+v", name, domains, r.Rcode, len(r.Answer), want)
			}
		}
	}
}

func TestEachResponseEchoesItsClientSubnet(t *testing.T) {
	t.Parallel()
	address := stand(t, options(probed()))

	for _, name := range []string{"web.service.consul.", "big.service.consul.", "none.service.consul.", "other.example."} {
		for _, subnet := range []dns.EDNS0_SUBNET{
			{Code: dns.EDNS0SUBNET, Family: 1, SourceNetmask: 24, SourceScope: 24, Address: net.IPv4(198, 51, 100, 0)},
			{Code: dns.EDNS0SUBNET, Family: 2, SourceNetmask: 56, Address: net.ParseIP("2001:db8::")},
			{Code: dns.EDNS0SUBNET, Family: 1, Address: net.IPv4zero},
		} {
			for _, h := range []how{{edns: 512}, tcp} {
				m := new(dns.Msg).SetQuestion(name, dns.TypeSRV).SetEdns0(h.edns, false)
				m.IsEdns0().Option = []dns.EDNS0{&subnet}
				want := subnet
				want.SourceScope = 0

				if got := send(t, address, m, h).IsEdns0().Option; len(got) != 1 || got[0].String() != want.String() {
					t.Errorf("%s %+v: the options are %v, want %v", name, h, got, &want)
				}
			}
		}
		if got := ask(t, address, name, dns.TypeSRV, edns).IsEdns0().Option; len(got) > 0 {
			t.Errorf("%s: a query without a subnet received %v", name, got)
		}
	}
}
