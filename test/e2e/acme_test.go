package e2e

import (
	"context"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-acme/lego/v5/certcrypto"
	"github.com/go-acme/lego/v5/certificate"
	"github.com/go-acme/lego/v5/lego"
	"github.com/go-acme/lego/v5/registration"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestACMEOrderSurvivesLossOfLeader: lego begins an order at the leader, which is killed before the name is proven. Another member goes on with the order, and the
// third one renews and revokes.
func TestACMEOrderSurvivesLossOfLeader(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 3))
	o := fixture.NewOrderer(t)
	s.Must("ca", "create", "web", "--mode", "self-signed", "--san", "dns:**.example")
	s.Must("ca", "acme", "web", "--on", "--resolver", o.Nameserver)
	trust, _ := s.Issue("client", "lego")
	trust.Certificates = nil
	leader := slices.Index(s.Members, s.Leader())
	o.Member.Store(int32(leader))
	conf := lego.NewConfig(o)
	conf.CADirURL = s.Members[0].URL(clustertest.Public) + "/acme/web/directory"
	conf.HTTPClient = &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{
		TLSClientConfig: trust, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", s.Members[o.Member.Load()].Address(clustertest.Public))
		},
	}}
	client, err := lego.NewClient(conf)
	testkit.Check(t, err)
	testkit.Check(t, client.Challenge.SetDNS01Provider(o, fixture.SkipPropagationCheck))
	o.Account, err = client.Registration.Register(t.Context(), registration.RegisterOptions{TermsOfServiceAgreed: true})
	testkit.Check(t, err)

	o.Published = func(string) {
		s.Members[leader].Kill()
		s.Settle() // lego does not repeat a request that fails during the election
		o.Member.Store(int32((leader + 1) % 3))
		o.Published = func(string) {}
	}
	got, err := client.Certificate.Obtain(t.Context(), certificate.ObtainRequest{KeyType: certcrypto.EC256, Domains: []string{"a.example", "b.example"}, Bundle: true})
	testkit.Check(t, err)
	chain, err := certs.ParseCertificates(got.Certificate)
	testkit.Check(t, err)
	if len(chain) != 2 || chain[0].CheckSignatureFrom(chain[1]) != nil || strings.Join(chain[0].DNSNames, " ") != "a.example b.example" {
		t.Errorf("got a certificate for %v, want a valid chain for a.example and b.example", chain[0].DNSNames)
	}

	o.Member.Store(int32((leader + 2) % 3))
	next, err := client.Certificate.Renew(t.Context(), *got, &certificate.RenewOptions{Bundle: true})
	testkit.Check(t, err)
	testkit.Check(t, client.Certificate.Revoke(t.Context(), next.Certificate))
	if err := client.Certificate.Revoke(t.Context(), next.Certificate); err == nil || !strings.Contains(err.Error(), "alreadyRevoked") {
		t.Errorf("revoking again: got %v, want alreadyRevoked", err)
	}
}
