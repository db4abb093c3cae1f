package e2e

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-acme/lego/v5/acme"
	"github.com/go-acme/lego/v5/certcrypto"
	"github.com/go-acme/lego/v5/certificate"
	"github.com/go-acme/lego/v5/challenge/dns01"
	"github.com/go-acme/lego/v5/lego"
	"github.com/go-acme/lego/v5/registration"
	"github.com/miekg/dns"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// orderer is an account of lego, and its way to prove a name: it publishes a record on a DNS server of its own. Its requests go to one member, as
// through a load balancer that knows which one is up.
type orderer struct {
	key     crypto.Signer
	account *acme.ExtendedAccount

	member     atomic.Int32
	published  func(name string) // called once a record is there, before the member is told
	mu         sync.Mutex
	records    map[string]string
	nameserver string
}

func (o *orderer) GetEmail() string                       { return "" }
func (o *orderer) GetRegistration() *acme.ExtendedAccount { return o.account }
func (o *orderer) GetPrivateKey() crypto.Signer           { return o.key }

// Present implements lego's challenge.Provider.
func (o *orderer) Present(_ context.Context, domain, _, keyAuth string) error {
	sum := sha256.Sum256([]byte(keyAuth))
	o.mu.Lock()
	o.records["_acme-challenge."+domain+"."] = base64.RawURLEncoding.EncodeToString(sum[:])
	o.mu.Unlock()
	o.published(domain)
	return nil
}

// CleanUp implements it too.
func (o *orderer) CleanUp(context.Context, string, string, string) error { return nil }

// ServeDNS implements dns.Handler.
func (o *orderer) ServeDNS(w dns.ResponseWriter, r *dns.Msg) {
	m := new(dns.Msg).SetReply(r)
	o.mu.Lock()
	text, ok := o.records[strings.ToLower(r.Question[0].Name)]
	o.mu.Unlock()
	if ok && r.Question[0].Qtype == dns.TypeTXT {
		m.Answer = []dns.RR{&dns.TXT{Hdr: dns.RR_Header{Name: r.Question[0].Name, Rrtype: dns.TypeTXT, Class: dns.ClassINET}, Txt: []string{text}}}
	}
	w.WriteMsg(m) // the member asks again
}

// skipPropagationCheck keeps lego from looking for the record on authoritative name servers.
var skipPropagationCheck = dns01.WrapPreCheck(func(context.Context, string, string, string, dns01.PreCheckFunc) (bool, error) { return true, nil })

func newOrderer(t *testing.T) *orderer {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	check(t, err)
	o := &orderer{key: key, records: map[string]string{}, nameserver: socket.LocalAddr().String(), published: func(string) {}}
	server := &dns.Server{PacketConn: socket, Handler: o}
	started := make(chan struct{})
	server.NotifyStartedFunc = func() { close(started) }
	go server.ActivateAndServe()
	<-started
	t.Cleanup(func() { server.Shutdown() })
	// lego would otherwise ask the host's resolvers for CNAME records.
	dns01.SetDefaultClient(dns01.NewClient(&dns01.Options{RecursiveNameservers: []string{o.nameserver}}))
	return o
}

// TestACMEOrderSurvivesLossOfLeader: lego begins an order at the leader, which is killed before the name is proven. Another member goes on with the order, and the
// third one renews and revokes.
func TestACMEOrderSurvivesLossOfLeader(t *testing.T) {
	t.Parallel()
	s := withClients(t, clustertest.Start(t, clustertest.Server, 3))
	o := newOrderer(t)
	s.Must("ca", "init", "web", "--mode", "self-signed", "--san", "dns:**.example")
	s.Must("ca", "acme", "web", "--on", "--resolver", o.nameserver)
	trust, _ := s.issue("client", "lego")
	trust.Certificates = nil
	leader := slices.Index(s.Members, s.Leader())
	o.member.Store(int32(leader))
	conf := lego.NewConfig(o)
	conf.CADirURL = s.Members[0].URL(clustertest.Public) + "/acme/web/directory"
	conf.HTTPClient = &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{
		TLSClientConfig: trust, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", s.Members[o.member.Load()].Address(clustertest.Public))
		},
	}}
	client, err := lego.NewClient(conf)
	check(t, err)
	check(t, client.Challenge.SetDNS01Provider(o, skipPropagationCheck))
	o.account, err = client.Registration.Register(t.Context(), registration.RegisterOptions{TermsOfServiceAgreed: true})
	check(t, err)

	o.published = func(string) {
		s.Members[leader].Kill()
		s.Settle() // lego does not repeat a request that fails during the election
		o.member.Store(int32((leader + 1) % 3))
		o.published = func(string) {}
	}
	got, err := client.Certificate.Obtain(t.Context(), certificate.ObtainRequest{KeyType: certcrypto.EC256, Domains: []string{"a.example", "b.example"}, Bundle: true})
	check(t, err)
	chain, err := certs.ParseCertificates(got.Certificate)
	check(t, err)
	if len(chain) != 2 || chain[0].CheckSignatureFrom(chain[1]) != nil || strings.Join(chain[0].DNSNames, " ") != "a.example b.example" {
		t.Errorf("got a certificate for %v, want a valid chain for a.example and b.example", chain[0].DNSNames)
	}

	o.member.Store(int32((leader + 2) % 3))
	next, err := client.Certificate.Renew(t.Context(), *got, &certificate.RenewOptions{Bundle: true})
	check(t, err)
	check(t, client.Certificate.Revoke(t.Context(), next.Certificate))
	if err := client.Certificate.Revoke(t.Context(), next.Certificate); err == nil || !strings.Contains(err.Error(), "alreadyRevoked") {
		t.Errorf("revoking again: got %v, want alreadyRevoked", err)
	}
}

// Timeout implements lego's challenge.ProviderTimeout. lego waits one interval for each name.
func (o *orderer) Timeout() (timeout, interval time.Duration) {
	return testkit.Patience, 10 * time.Millisecond
}
