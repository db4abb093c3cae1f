package dnsapi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

func TestOptionsRefused(t *testing.T) {
	for name, edit := range map[string]func(*Options){
		"no directory": func(o *Options) { o.Directory = nil }, "no domain": func(o *Options) { o.Domain = "" },
		"a domain of spaces": func(o *Options) { o.Domain = "my domain" }, "the root": func(o *Options) { o.Domain = "." },
		"an alternative of spaces": func(o *Options) { o.AltDomain = "a b" }, "no data center": func(o *Options) { o.Datacenter = "" },
		"no randomness": func(o *Options) { o.Intn = nil }, "no clock": func(o *Options) { o.Now = nil },
		"a recursor by name": func(o *Options) { o.Recursors = []string{"dns.example.com"} }, "a recursor without port": func(o *Options) { o.Recursors = []string{"10.0.0.1:0"} },
		"a negative TTL": func(o *Options) { o.NodeTTL = -1 }, "a negative service TTL": func(o *Options) { o.ServiceTTL = map[string]time.Duration{"*": -1} },
		"a negative limit": func(o *Options) { o.UDPAnswers = -1 }, "a negative limit of addresses": func(o *Options) { o.AddressLimit = -1 }, "a negative SOA": func(o *Options) { o.SOA.MinTTL = -1 },
		"a negative bound": func(o *Options) { o.MaxStale = -1 },
	} {
		o := options(probed())
		edit(&o)
		if _, err := New(o); !errors.Is(err, ErrOptions) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for text, want := range map[string]string{"10.0.0.1": "10.0.0.1:53", "10.0.0.1:5353": "10.0.0.1:5353", "::1": "[::1]:53", "[::1]": "[::1]:53", "[::1]:54": "[::1]:54"} {
		if got, err := recursorAddress(text); err != nil || got != want {
			t.Errorf("%s: %s, %v", text, got, err)
		}
	}
}

// TestForeignQuestions: what is no question about the Internet is not answered from the catalog.
func TestForeignQuestions(t *testing.T) {
	b := probed()
	address := stand(t, options(b))
	chaos := new(dns.Msg).SetQuestion("web.service.consul.", dns.TypeA)
	chaos.Question[0].Qclass = dns.ClassCHAOS
	notify := new(dns.Msg).SetNotify("web.service.consul.")
	bad := new(dns.Msg).SetQuestion("web.service.consul.", dns.TypeA)
	bad.SetEdns0(1232, false)
	bad.IsEdns0().SetVersion(1)
	twice := new(dns.Msg).SetQuestion("web.service.consul.", dns.TypeA).SetEdns0(1232, false).SetEdns0(1232, false)
	for _, c := range []struct {
		name string
		m    *dns.Msg
		want int
	}{{"another class", chaos, dns.RcodeRefused}, {"NOTIFY", notify, dns.RcodeNotImplemented}, {"EDNS 1", bad, dns.RcodeBadVers}, {"EDNS twice", twice, dns.RcodeFormatError},
		{"another domain", new(dns.Msg).SetQuestion("web.service.consul.example.com.", dns.TypeA), dns.RcodeRefused},
		{"a suffix of letters", new(dns.Msg).SetQuestion("web.service.notconsul.", dns.TypeA), dns.RcodeRefused},
		{"the root", new(dns.Msg).SetQuestion(".", dns.TypeNS), dns.RcodeRefused},
		{"an address nobody has", new(dns.Msg).SetQuestion("9.9.9.9.in-addr.arpa.", dns.TypePTR), dns.RcodeNameError},
	} {
		if r := send(t, address, c.m, noEDNS); r.Rcode != c.want || len(r.Answer) != 0 || (r.IsEdns0() == nil) != (c.m.IsEdns0() == nil) {
			t.Errorf("%s: %v", c.name, r)
		}
	}
	conn, err := (&net.Dialer{}).DialContext(t.Context(), "udp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Write([]byte("not DNS at all, but long enough")); err != nil { // ignored or an error; it survives
		t.Fatal(err)
	}
	before := b.calls.Load()
	if r := ask(t, address, "web.service.consul", dns.TypeA, edns); len(r.Answer) != 1 || b.calls.Load() != before+1 {
		t.Errorf("after all that: %v", r)
	}
}

// TestLabelByLabel: resolvers that minimise names (RFC 9156) ask for each end of a name first, and give up at one that does not
// exist.
func TestLabelByLabel(t *testing.T) {
	b := probed()
	b.node("db1.example.com", "10.20.1.1", nil)
	b.service("db1.example.com", "db", "", 5432, "Rack.A")
	address := stand(t, options(b))
	for _, name := range []string{
		"rack.a.db.service.dc1.dc.consul", "_big._t1.service.consul", "_big._tcp.consul", "_big._tcp.dc1.consul", "db1.example.com.node.dc1.consul", "0a140001.addr.dc1.consul",
		"1.1.20.10.in-addr.arpa", "6.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa",
	} {
		labels := strings.Split(name, ".")
		for i := len(labels) - 1; i >= 0; i-- {
			part := strings.Join(labels[i:], ".")
			if strings.HasSuffix(part, "arpa") && i > len(labels)-3 { // nobody asks us for these
				continue
			}
			if r := ask(t, address, part, dns.TypeA, edns); r.Rcode != dns.RcodeSuccess || len(r.Answer)+len(r.Ns) == 0 {
				t.Errorf("%s: %v", part, r)
			}
		}
	}
	for _, name := range []string{
		"dc2.consul", "service.dc2.consul", "query.consul", "b.db.service.consul", "ack.a.db.service.consul", "example.node.consul", "1.1.1.10.in-addr.arpa",
	} {
		if r := ask(t, address, name, dns.TypeA, edns); r.Rcode != dns.RcodeNameError || len(r.Ns) != 1 {
			t.Errorf("%s: %v", name, r)
		}
	}
	for _, name := range []string{"in-addr.arpa", "x.10.in-addr.arpa", "300.in-addr.arpa"} {
		if r := ask(t, address, name, dns.TypeA, edns); r.Rcode != dns.RcodeRefused {
			t.Errorf("%s: %v", name, r)
		}
	}
}

func TestHealth(t *testing.T) {
	b := &book{}
	for _, n := range []string{"ok", "warn", "crit", "nodecrit"} {
		b.node(n, "10.0.0."+fmt.Sprint(len(b.nodes)+1), nil)
		s := b.service(n, "api", "", 80)
		s.Weights = catalog.Weights{Passing: 10, Warning: 2}
	}
	b.check("ok", "api", "passing")
	b.check("warn", "api", "warning")
	b.check("crit", "api", "critical")
	b.check("nodecrit", "", "critical")
	all, passing := options(b), options(b)
	passing.OnlyPassing = true
	want := []string{"api.service.consul.\t0\tIN\tSRV\t1 10 80 ok.node.dc1.consul.", "api.service.consul.\t0\tIN\tSRV\t1 2 80 warn.node.dc1.consul."}
	got := lines(ask(t, stand(t, all), "api.service.consul", dns.TypeSRV, tcp).Answer)
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
	if got := lines(ask(t, stand(t, passing), "api.service.consul", dns.TypeSRV, tcp).Answer); !slices.Equal(got, want[:1]) {
		t.Errorf("only passing: %q", got)
	}
}

// TestTargets: what SRV names when an instance is not simply on its node.
func TestTargets(t *testing.T) {
	b := &book{}
	b.node("n1", "10.0.0.1", nil)
	b.node("bad name", "10.0.0.2", nil)
	b.node("six", "::1", nil)
	b.service("n1", "own", "10.9.8.7", 1)
	b.service("n1", "host", "db.example.com", 2)
	b.service("bad name", "odd", "", 3)
	b.service("six", "six", "2001:db8::1", 4)
	b.service("n1", "alias", "own.service.consul", 5)
	b.service("n1", "loop", "loop.service.consul", 6)
	b.service("n1", "none", "not a host", 7)
	b.service("n1", "weird", "", 70000)
	b.service("n1", "twice", "", 8)
	b.service("n1", "twice", "10.0.0.1", 8)
	b.services[len(b.services)-1].ID = "twice2"
	b.node("all", "0.0.0.0", nil)
	b.service("all", "nowhere", "::", 9)
	b.service("n1", "listens", "0.0.0.0", 10)
	b.service("n1", "brackets", "[2001:db8::1]", 11)
	b.service("n1", "gone", "nope.service.consul", 12)
	b.service("n1", "old", "own.service.consul", 13)
	b.service("n1", "nested", "alias.service.consul", 14)
	b.service("n1", "high", "six.node.consul", 15)
	b.service("bad name", "mixed", "alias.service.consul", 16)
	b.service("n1", "mixed", "", 17)
	address := stand(t, options(b))
	// HAProxy reads the additional records up to the first that is no address.
	for range 10 { // each time in another order
		if got := lines(ask(t, address, "mixed.service.consul", dns.TypeSRV, tcp).Extra); len(got) != 3 || !strings.HasPrefix(got[0], "n1.") {
			t.Errorf("%q", got)
		}
	}
	for _, c := range []struct {
		name  string
		qtype uint16
		want  []string
	}{
		{"own.service.consul", dns.TypeSRV, []string{"own.service.consul.\t0\tIN\tSRV\t1 1 1 0a090807.addr.dc1.consul.", "0a090807.addr.dc1.consul.\t0\tIN\tA\t10.9.8.7"}},
		{"own.service.consul", dns.TypeA, []string{"own.service.consul.\t0\tIN\tA\t10.9.8.7"}},
		{"host.service.consul", dns.TypeSRV, []string{"host.service.consul.\t0\tIN\tSRV\t1 1 2 db.example.com."}},
		{"host.service.consul", dns.TypeA, []string{"host.service.consul.\t0\tIN\tCNAME\tdb.example.com."}},
		{"host.service.consul", dns.TypeCNAME, []string{"host.service.consul.\t0\tIN\tCNAME\tdb.example.com."}},
		{"alias.service.consul", dns.TypeSRV, []string{"alias.service.consul.\t0\tIN\tSRV\t1 1 5 own.service.consul.", "own.service.consul.\t0\tIN\tA\t10.9.8.7"}},
		{"nested.service.consul", dns.TypeSRV, []string{"nested.service.consul.\t0\tIN\tSRV\t1 1 14 alias.service.consul.", "alias.service.consul.\t0\tIN\tCNAME\town.service.consul.", "own.service.consul.\t0\tIN\tA\t10.9.8.7"}},
		{"high.service.consul", dns.TypeSRV, []string{"high.service.consul.\t0\tIN\tSRV\t1 1 15 six.node.consul.", "six.node.consul.\t0\tIN\tAAAA\t::1"}},
		{"loop.service.consul", dns.TypeSRV, []string{"loop.service.consul.\t0\tIN\tSRV\t1 1 6 loop.service.consul."}},
		{"odd.service.consul", dns.TypeSRV, []string{"odd.service.consul.\t0\tIN\tSRV\t1 1 3 0a000002.addr.dc1.consul.", "0a000002.addr.dc1.consul.\t0\tIN\tA\t10.0.0.2"}},
		{`bad\032name.node.consul`, dns.TypeA, []string{`bad\ name.node.consul.` + "\t0\tIN\tA\t10.0.0.2"}},
		{"six.service.consul", dns.TypeSRV, []string{"six.service.consul.\t0\tIN\tSRV\t1 1 4 20010db8000000000000000000000001.addr.dc1.consul.", "20010db8000000000000000000000001.addr.dc1.consul.\t0\tIN\tAAAA\t2001:db8::1"}},
		{"20010db8000000000000000000000001.addr.dc1.consul", dns.TypeAAAA, []string{"20010db8000000000000000000000001.addr.dc1.consul.\t0\tIN\tAAAA\t2001:db8::1"}},
		{"alias.service.consul", dns.TypeA, []string{"alias.service.consul.\t0\tIN\tCNAME\town.service.consul.", "own.service.consul.\t0\tIN\tA\t10.9.8.7"}},
		{"loop.service.consul", dns.TypeA, slices.Repeat([]string{"loop.service.consul.\t0\tIN\tCNAME\tloop.service.consul."}, 4)},
		{"listens.service.consul", dns.TypeA, []string{"listens.service.consul.\t0\tIN\tA\t10.0.0.1"}},
		{"listens.service.consul", dns.TypeSRV, []string{"listens.service.consul.\t0\tIN\tSRV\t1 1 10 n1.node.dc1.consul.", "n1.node.dc1.consul.\t0\tIN\tA\t10.0.0.1"}},
		{"nowhere.service.consul", dns.TypeANY, []string{apexSOA}},
		{"nowhere.service.consul", dns.TypeSRV, []string{apexSOA}},
		{"all.node.consul", dns.TypeA, []string{apexSOA}},
		{"00000000.addr.consul", dns.TypeA, []string{apexSOA}},
		{"0.0.0.0.in-addr.arpa", dns.TypePTR, []string{"0.0.0.in-addr.arpa." + strings.TrimPrefix(apexSOA, "consul.")}},
		{"brackets.service.consul", dns.TypeAAAA, []string{"brackets.service.consul.\t0\tIN\tAAAA\t2001:db8::1"}},
		{"gone.service.consul", dns.TypeA, []string{"gone.service.consul.\t0\tIN\tCNAME\tnope.service.consul.", apexSOA}},
		{"old.service.consul", dns.TypeAAAA, []string{"old.service.consul.\t0\tIN\tCNAME\town.service.consul.", apexSOA}},
		{"none.service.consul", dns.TypeSRV, []string{apexSOA}},
		{"weird.service.consul", dns.TypeSRV, []string{apexSOA}},
		{"twice.service.consul", dns.TypeSRV, []string{"twice.service.consul.\t0\tIN\tSRV\t1 1 8 n1.node.dc1.consul.", "n1.node.dc1.consul.\t0\tIN\tA\t10.0.0.1"}},
		{"twice.service.consul", dns.TypeA, []string{"twice.service.consul.\t0\tIN\tA\t10.0.0.1"}},
		{"7.8.9.10.in-addr.arpa", dns.TypePTR, []string{"7.8.9.10.in-addr.arpa.\t0\tIN\tPTR\town.service.consul."}},
		{"1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.ip6.arpa", dns.TypePTR, []string{"1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.ip6.arpa.\t0\tIN\tPTR\tsix.node.dc1.consul."}},
	} {
		r := ask(t, address, c.name, c.qtype, tcp)
		if got := slices.Concat(lines(r.Answer), lines(r.Ns), lines(r.Extra)); !slices.Equal(got, c.want) {
			t.Errorf("%s %s: %q; want %q", c.name, dns.TypeToString[c.qtype], got, c.want)
		}
	}
}

// TestTwoFamilies: who has addresses of both families is found by questions about either.
func TestTwoFamilies(t *testing.T) {
	t.Parallel()
	b := &book{}
	b.node("both", "10.0.0.1", nil)
	b.nodes[0].TaggedAddresses = map[string]string{"lan": "10.0.0.1", "lan_ipv4": "10.0.0.1", "lan_ipv6": "2001:db8::1"}
	b.node("six", "2001:db8::2", nil)
	b.nodes[1].TaggedAddresses = map[string]string{"lan_ipv4": "10.0.0.2", "lan_ipv6": "2001:db8::2"}
	b.node("odd", "10.0.0.3", nil)
	b.nodes[2].TaggedAddresses = map[string]string{"lan_ipv4": "0.0.0.0", "lan_ipv6": "10.0.0.4"}
	b.service("both", "web", "", 80)
	b.service("both", "own", "10.0.0.9", 80)
	b.service("both", "owns", "10.0.0.9", 80).TaggedAddresses = map[string]catalog.Address{"lan_ipv6": {Address: "2001:db8::9", Port: 80}}
	address := stand(t, options(b))
	for _, c := range []struct{ name, a, aaaa string }{
		{"both.node.consul", "10.0.0.1", "2001:db8::1"}, {"six.node.consul", "10.0.0.2", "2001:db8::2"}, {"odd.node.consul", "10.0.0.3", ""},
		{"web.service.consul", "10.0.0.1", "2001:db8::1"}, {"own.service.consul", "10.0.0.9", ""}, {"owns.service.consul", "10.0.0.9", "2001:db8::9"},
	} {
		for qtype, want := range map[uint16]string{dns.TypeA: c.a, dns.TypeAAAA: c.aaaa} {
			got := strings.Join(lines(ask(t, address, c.name, qtype, tcp).Answer), "; ")
			if want != "" {
				want = c.name + ".\t0\tIN\t" + dns.TypeToString[qtype] + "\t" + want
			}
			if got != want {
				t.Errorf("%s %s: %q, want %q", c.name, dns.TypeToString[qtype], got, want)
			}
		}
	}
}

func TestTTLsAndSecondDomain(t *testing.T) {
	o := options(probed())
	o.AltDomain, o.NodeTTL = "corp.example", 7*time.Second
	o.ServiceTTL = map[string]time.Duration{"*": 10 * time.Second, "we*": 20 * time.Second, "web2": 40 * time.Second, "Big": time.Minute}
	address := stand(t, o)
	for name, want := range map[string]uint32{"web": 20, "big": 60, "cnsvc": 10} {
		if r := ask(t, address, name+".service.consul", dns.TypeANY, tcp); len(r.Answer) == 0 || r.Answer[0].Header().Ttl != want {
			t.Errorf("%s: %v", name, r.Answer)
		}
	}
	r := ask(t, address, "web.service.corp.example", dns.TypeSRV, tcp)
	want := []string{"web.service.corp.example.\t20\tIN\tSRV\t1 1 80 dev1.node.dc1.corp.example."}
	if !slices.Equal(lines(r.Answer), want) || len(r.Extra) != 4 {
		t.Errorf("%v", r)
	}
	if r := ask(t, address, "dev1.node.consul", dns.TypeA, tcp); r.Answer[0].Header().Ttl != 7 {
		t.Errorf("%v", r.Answer)
	}
	if r := ask(t, address, "nope.service.corp.example", dns.TypeSRV, tcp); len(r.Ns) != 1 || !strings.HasPrefix(r.Ns[0].String(), "corp.example.\t0\tIN\tSOA\tns.corp.example. hostmaster.corp.example. ") {
		t.Errorf("%v", r.Ns)
	}
}

// TestLimitsAndTexts: what an operator says of addresses, metadata and the memory of resolvers.
func TestLimitsAndTexts(t *testing.T) {
	o := options(probed())
	o.AddressLimit, o.WithoutTexts, o.SOA = 5, true, SOA{Refresh: 1, Retry: 2, Expire: 3, MinTTL: 60}
	address := stand(t, o)
	for name, want := range map[string]int{"big": 5, "web": 1, "cnsvc": 1} {
		if r := ask(t, address, name+".service.consul", dns.TypeA, tcp); len(r.Answer) != want {
			t.Errorf("%s: %d addresses, not %d", name, len(r.Answer), want)
		}
	}
	if r := ask(t, address, "big.service.consul", dns.TypeSRV, tcp); len(r.Answer) != 40 {
		t.Errorf("the limit of addresses is none of SRV records: %d", len(r.Answer))
	}
	for name, qtype := range map[string]uint16{"dev1.node.consul": dns.TypeA, "web.service.consul": dns.TypeSRV} {
		for _, rr := range ask(t, address, name, qtype, tcp).Extra {
			if rr.Header().Rrtype == dns.TypeTXT {
				t.Errorf("%s: %v", name, rr)
			}
		}
	}
	if r := ask(t, address, "dev1.node.consul", dns.TypeTXT, tcp); len(r.Answer) != 2 {
		t.Errorf("texts that were asked for: %v", r.Answer)
	}
	want := "consul.\t60\tIN\tSOA\tns.consul. hostmaster.consul. 1795299608 1 2 3 60"
	if r := ask(t, address, "web.service.consul", dns.TypeAAAA, tcp); !slices.Equal(lines(r.Ns), []string{want}) {
		t.Errorf("%v", r.Ns)
	}
}

func TestShuffled(t *testing.T) {
	o := options(probed())
	o.Intn = func(int) int { return 0 }
	r1 := lines(ask(t, stand(t, o), "big.service.consul", dns.TypeA, tcp).Answer)
	o.Intn = func(n int) int { return n - 1 } // every card stays where it is
	r2 := lines(ask(t, stand(t, o), "big.service.consul", dns.TypeA, tcp).Answer)
	if slices.Equal(r1, r2) || len(r1) != 40 || len(r2) != 40 || r2[0] != "big.service.consul.\t0\tIN\tA\t10.20.0.1" {
		t.Errorf("%q\n%q", r1, r2)
	}
	slices.Sort(r1)
	slices.Sort(r2)
	if !slices.Equal(r1, r2) {
		t.Error("shuffling loses answers")
	}
}

// TestStale: reads are stale ones; beyond the bound they are read again from the leader.
func TestStale(t *testing.T) {
	b := probed()
	b.lastContact = time.Hour
	address := stand(t, options(b))
	if r := ask(t, address, "web.service.consul", dns.TypeA, edns); len(r.Answer) != 1 || b.fresh.Load() != 0 {
		t.Errorf("%v; %d fresh reads", r, b.fresh.Load())
	}
	o := options(b)
	for i, bound := range []time.Duration{0, time.Minute} { // 0: nothing stale at all
		o.MaxStale = bound
		address = stand(t, o)
		if r := ask(t, address, "web.service.consul", dns.TypeA, edns); len(r.Answer) != 1 || b.fresh.Load() != int64(i+1) {
			t.Errorf("bound %v: %v; %d fresh reads", bound, r, b.fresh.Load())
		}
	}
	for err, want := range map[error]int{core.ErrNoLeader: dns.RcodeServerFailure, fault.New(fault.Denied, "no"): dns.RcodeRefused, errors.New("x"): dns.RcodeServerFailure} {
		b.mu.Lock()
		b.fail = err
		b.mu.Unlock()
		for _, name := range []string{"web.service.consul", "dev1.node.consul", "1.0.0.127.in-addr.arpa", "consul"} {
			qtype := dns.TypeSRV
			if strings.HasSuffix(name, "arpa") {
				qtype = dns.TypePTR
			} else if name == "consul" {
				qtype = dns.TypeSOA
			}
			if r := ask(t, address, name, qtype, edns); r.Rcode != want || r.Authoritative || len(r.Answer) != 0 {
				t.Errorf("%v: %v", err, r)
			}
		}
	}
}

// slow is a directory that answers when it is told to.
type slow struct {
	entered sync.WaitGroup
	leave   chan struct{}
}

func (s *slow) Lookup(ctx context.Context, _ policy.Principal, _ core.LookupRequest) (core.Answer, error) {
	s.entered.Done()
	select {
	case <-s.leave:
		return core.Answer{}, nil
	case <-ctx.Done():
		return core.Answer{}, ctx.Err()
	}
}

// TestBounds: queries beyond the room are dropped, those within are answered, and a stop ends what is under way.
func TestBounds(t *testing.T) {
	d := &slow{leave: make(chan struct{})}
	s, err := New(options(d))
	if err != nil {
		t.Fatal(err)
	}
	s.slots = make(chan struct{}, 1)
	udp, tcpl := sockets(t)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := s.Serve(ctx, udp, tcpl); err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
	address := tcpl.Addr().String()
	d.entered.Add(1)
	running.Go(func() {
		if r := ask(t, address, "web.service.consul", dns.TypeA, tcp); r.Rcode != dns.RcodeServerFailure {
			t.Errorf("under way at the stop: %v", r)
		}
	})
	d.entered.Wait()
	m := new(dns.Msg).SetQuestion("web.service.consul.", dns.TypeA)
	for _, network := range []string{"udp", "tcp"} {
		c := dns.Client{Net: network, Timeout: 300 * time.Millisecond}
		if r, _, err := c.ExchangeContext(t.Context(), m, address); err == nil {
			t.Errorf("%s beyond the room: %v", network, r)
		}
	}
	cancel()
	running.Wait()
}

// TestConnectionsBounded: TCP connections beyond the room are closed, and a closed one makes room.
func TestConnectionsBounded(t *testing.T) {
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b := &bounded{Listener: l, slots: make(chan struct{}, 1)}
	accepted := make(chan net.Conn, 4)
	var running sync.WaitGroup
	running.Go(func() {
		for {
			c, err := b.Accept()
			if err != nil {
				return
			}
			accepted <- c
		}
	})
	t.Cleanup(func() { l.Close(); running.Wait() })
	dial := func() net.Conn {
		c, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	dial()
	first := <-accepted
	second := dial()
	if _, err := second.Read(make([]byte, 1)); err == nil {
		t.Error("a connection beyond the room is open")
	}
	first.Close()
	first.Close() // twice makes room once
	dial()
	(<-accepted).Close()
}
