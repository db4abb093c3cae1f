package authority

import (
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

// everyHost returns the limits of a grant with all hosts of the default policy.
func everyHost() certs.Limits { return certs.Limits{Hosts: certs.DefaultPolicy().SANs} }

// earlierGrant stores a grant as earlier releases did for a request without hosts.
func (h *house) earlierGrant(r GrantRequest) *pkitypes.Grant {
	h.t.Helper()
	r.Limits = everyHost()
	g, _ := h.grantTo(r)
	g.Limits.HostSource = ""
	h.putRow(grantKey(g.ID), grantRecord{Grant: *g})
	return g
}

func TestGrantWithoutHostsCertifiesOnlyItsHolder(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")

	for kind, r := range map[string]GrantRequest{
		"token": {}, "cfssl": {CFSSL: true}, "client": {Client: true}, "declared": {Client: true, Name: "declared"},
	} {
		r.Authority, r.To = "web", kind+".example"
		g, _ := h.grantTo(r)

		_, err := h.withGrant(g)(SignRequest{Profile: "server", CSR: h.request("login.example")})
		h.wantError("another host with a grant of the kind "+kind, err, certs.ErrLimits)
		h.renew(h.obtain(r.To, h.withGrant(g)))
	}
}

func TestOIDCGrantWithoutHostsCertifiesOnlyItsNames(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	g, _ := h.grantTo(GrantRequest{Authority: "web", To: "pods", OIDC: newTokenIssuer(h).trust(), Limits: certs.Limits{Names: []string{"{app}.svc"}}})

	request := func(app, profile, name string, hosts ...string) error {
		limits, err := expand(g.Limits, func(string) (string, bool) { return app, true })
		h.check(err)
		_, err = h.withGrant(g)(SignRequest{Profile: profile, CSR: h.requestFor(name, hosts), workload: &workload{limits: limits}})
		return err
	}
	h.wantError("another workload's host", request("cart", "server", "cart.svc", "pay.svc"), certs.ErrLimits)
	h.wantError("the host of the sample claim", request("cart", "server", "cart.svc", "x.svc"), certs.ErrLimits)
	h.check(request("cart", "server", "cart.svc", "cart.svc"))
	h.check(request("no:host", "client", "no:host.svc"))
}

func TestRepeatedRequestKeepsStoredHosts(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")

	declared := GrantRequest{Name: "shop", Authority: "web", To: "shop", Client: true}
	h.earlierGrant(declared)
	for _, declared.Life = range []time.Duration{2 * time.Hour, 3 * time.Hour} {
		g, _ := h.grantTo(declared)
		h.obtain("login.example", h.withGrant(g))
	}

	client := GrantRequest{Authority: "web", To: "app", Client: true}
	stored := h.earlierGrant(client)
	client.Existing = true
	if g, _ := h.grantTo(client); g.ID != stored.ID || !slices.Equal(g.Limits.Hosts, everyHost().Hosts) {
		t.Errorf("got %+v, want the stored grant", g)
	}
	client.Life, client.Limits.Hosts = time.Hour, []string{"app"}
	_, _, err := h.Grants.Grant(t.Context(), h.admin, client)
	h.wantError("a request for fewer hosts than the grant has", err, pkitypes.ErrGrantExists)
}

func TestRemovingHostsNarrowsDeclaredGrant(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	r := GrantRequest{Name: "shop", Authority: "web", To: "shop", Client: true, Limits: everyHost()}
	g, _ := h.grantTo(r)
	h.obtain("login.example", h.withGrant(g))

	r.Limits = certs.Limits{}
	g, _ = h.grantTo(r)

	_, err := h.withGrant(g)(SignRequest{Profile: "server", CSR: h.request("login.example")})
	h.wantError("a removed host", err, certs.ErrLimits)
	if list := h.credentials(pkitypes.CredentialQuery{Kind: kindCertificate}); list[0].Renewable {
		t.Error("the certificate for a removed host still renews")
	}
}

// A member of an earlier release gives a request without hosts every host of the CA.
func TestClientsStateDefaultHosts(t *testing.T) {
	t.Parallel()
	r := GrantRequest{Authority: "web", To: "ci"}
	if l := r.StatedLimits(); !slices.Equal(l.Hosts, []string{"dns:ci"}) || l.HostSource != "" {
		t.Errorf("got %+v, want only the holder's host", l)
	}
	r.Limits.Names = []string{"ci", "web-*"}
	if l := r.StatedLimits(); l.Hosts != nil || l.HostSource != certs.HostsFromNames {
		t.Errorf("got %+v, want the field that earlier releases reject", l)
	}
}

func TestGrantsWithEveryHostAreFound(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	want := func(holders ...string) {
		t.Helper()
		list, err := h.Grants.WithEveryHost(t.Context(), 10)
		h.check(err)
		var got []string
		for _, g := range list {
			got = append(got, g.To)
		}
		if slices.Sort(got); !slices.Equal(got, holders) {
			t.Errorf("the grants to %q have every host, want %q", got, holders)
		}
	}

	h.grantTo(GrantRequest{Authority: "web", To: "narrow"})
	want()
	earlier := h.earlierGrant(GrantRequest{Authority: "web", To: "earlier"})
	h.grantTo(GrantRequest{Authority: "web", To: "explicit", Limits: everyHost()})
	want("earlier", "explicit")

	_, err := h.Grants.RevokeGrant(t.Context(), h.admin, earlier.ID)
	h.check(err)
	want("explicit")
	h.now = h.now.Add(2 * time.Hour)
	want()
}
