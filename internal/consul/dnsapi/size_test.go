package dnsapi

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

// crowd is a service "many" with n instances, each on a node of its own with meta data.
func crowd(n int) *book {
	b := &book{}
	for i := range n {
		name := fmt.Sprintf("a-node-with-a-name-of-some-length-%d", i)
		b.node(name, fmt.Sprintf("10.%d.%d.1", i/250, i%250), map[string]string{"rack": fmt.Sprint(i)})
		b.service(name, "many", "", 80)
	}
	return b
}

// TestSizes: an answer fits what the asker takes, says so when instances are missing, and is whole over TCP.
func TestSizes(t *testing.T) {
	b := crowd(600)
	o := options(b)
	address := stand(t, o)
	for _, size := range []uint16{0, 100, 512, 1232, 4096, 8192} {
		for _, qtype := range []uint16{dns.TypeA, dns.TypeSRV} {
			r := ask(t, address, "many.service.consul", qtype, how{edns: size})
			bound := max(int(size), 512)
			r.Compress = true
			if r.Len() > bound || len(r.Answer) == 0 || len(r.Answer) == 600 {
				t.Errorf("asker takes %d: %d bytes, %d answers", size, r.Len(), len(r.Answer))
			}
			if size == 0 && (len(r.Answer) != 3 || r.Truncated) {
				t.Errorf("without EDNS: %d answers, truncated %v", len(r.Answer), r.Truncated)
			}
			if size != 0 && r.Truncated != (qtype == dns.TypeSRV) {
				t.Errorf("asker takes %d: of %s %d are missing, truncated %v", size, dns.TypeToString[qtype], 600-len(r.Answer), r.Truncated)
			}
			if qtype == dns.TypeSRV {
				addressed(t, r)
			}
		}
	}
	for _, qtype := range []uint16{dns.TypeA, dns.TypeSRV} {
		if r := ask(t, address, "many.service.consul", qtype, tcp); len(r.Answer) != 600 || r.Truncated {
			t.Errorf("over TCP: %d answers, truncated %v", len(r.Answer), r.Truncated)
		}
	}
	if r := ask(t, address, "many.service.consul", dns.TypeSRV, how{edns: 65535}); len(r.Answer) != 600 || r.Truncated {
		t.Errorf("over UDP on this host: %d answers, truncated %v", len(r.Answer), r.Truncated)
	}
	s, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	greedy := new(dns.Msg).SetQuestion("many.service.consul.", dns.TypeSRV)
	greedy.SetEdns0(65535, false)
	if out, err := s.reply(t.Context(), greedy, "udp", maxAnswer).Pack(); err != nil || len(out) > maxAnswer || len(out) < maxAnswer*9/10 {
		t.Errorf("over UDP to another host: %d bytes, %v", len(out), err)
	}
	o.Truncate, o.UDPAnswers = true, 5
	address = stand(t, o)
	for _, h := range []how{noEDNS, edns} {
		if r := ask(t, address, "many.service.consul", dns.TypeA, h); len(r.Answer) < 5 || !r.Truncated {
			t.Errorf("with Truncate: %d answers, truncated %v", len(r.Answer), r.Truncated)
		}
	}
}

// addressed wants an address for each target of r, none for others, and nothing between them.
func addressed(t *testing.T, r *dns.Msg) {
	t.Helper()
	targets := map[string]bool{}
	for _, rr := range r.Answer {
		targets[rr.(*dns.SRV).Target] = true
	}
	for i, rr := range r.Extra {
		if !isAddress(rr) {
			if slices.ContainsFunc(r.Extra[i:], isAddress) {
				t.Errorf("an address comes after %v", rr)
			}
			continue
		}
		if !targets[rr.Header().Name] {
			t.Errorf("the address of a target that is not there: %v", rr)
		}
		delete(targets, rr.Header().Name)
	}
	if len(targets) > 0 {
		t.Errorf("%d of %d targets have no address", len(targets), len(r.Answer))
	}
}

// TestLoadBalancer: HAProxy asks for SRV with 8192 bytes, does not come back over TCP, and asks for each address that it was
// not given.
func TestLoadBalancer(t *testing.T) {
	b := &book{}
	b.node("n1", "127.0.0.1", nil)
	for i := 1; i <= 200; i++ {
		b.service("n1", "app", fmt.Sprintf("127.0.1.%d", i), 20000+i)
	}
	r := ask(t, stand(t, options(b)), "_app._tcp.service.consul", dns.TypeSRV, how{edns: 8192})
	if len(r.Answer) < 135 {
		t.Errorf("%d of 200 instances", len(r.Answer))
	}
	addressed(t, r)
}

// TestHelpThatDoesNotFit is no reason to leave out an instance, or to come back.
func TestHelpThatDoesNotFit(t *testing.T) {
	few := &book{}
	for i := range 9 {
		n := fmt.Sprintf("n%d", i)
		few.node(n, fmt.Sprintf("10.0.0.%d", i), map[string]string{"k": strings.Repeat("v", 400)})
		few.service(n, "few", "", 80)
		if i < 3 {
			few.service(n, "three", "", 80)
		}
	}
	address := stand(t, options(few))
	r := ask(t, address, "three.service.consul", dns.TypeSRV, noEDNS)
	if len(r.Answer) != 3 || r.Truncated {
		t.Errorf("big texts: %v", r)
	}
	addressed(t, r)
	if r := ask(t, address, "few.service.consul", dns.TypeSRV, how{edns: 512}); len(r.Answer) != 9 || r.Truncated {
		t.Errorf("no room for all addresses: %v", r)
	}
}

// TestWhole: of a node's metadata and of who has an address an asker without EDNS gets all, or is told that more is there.
func TestWhole(t *testing.T) {
	b := &book{}
	meta := map[string]string{}
	for i := range 5 {
		meta[fmt.Sprint("k", i)] = "v"
		b.node(fmt.Sprint("alias", i), "10.0.0.1", nil)
	}
	b.node("n1", "10.0.0.2", meta)
	address := stand(t, options(b))
	for name, qtype := range map[string]uint16{"n1.node.consul": dns.TypeTXT, "1.0.0.10.in-addr.arpa": dns.TypePTR} {
		if r := ask(t, address, name, qtype, noEDNS); len(r.Answer) != 5 || r.Truncated {
			t.Errorf("%s: %v", name, r)
		}
	}
}
