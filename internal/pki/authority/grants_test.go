package authority

import (
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

func (h *house) grantTo(r GrantRequest) (*pkitypes.Grant, certs.Token) {
	h.t.Helper()
	if r.Life == 0 {
		r.Life = time.Hour
	}
	g, token, err := h.Grants.Grant(h.t.Context(), h.admin, r)
	h.check(err)
	return g, token
}

// ask requests a certificate for a host at the public port.
func (h *house) ask(token certs.Token, authority, host string) (*Signed, error) {
	h.t.Helper()
	g, err := h.Grants.GrantOfToken(h.t.Context(), token)
	if err != nil {
		return nil, err
	}
	return h.Signing.Request(h.t.Context(), policy.Principal{}, g, SignRequest{Authority: authority, Profile: "server", CSR: h.request(host)})
}

// TestGrantRefused: no request is granted without a right, beyond it, after its end, or for another authority; and nobody but an admin grants anything.
func TestGrantRefused(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	h.create("other")
	ctx := t.Context()
	client := policy.NewHolder("bob", policy.Certificate{Issuer: "aa", Serial: "02"}, policy.RoleClient, true)
	for what, r := range map[string]GrantRequest{
		"an issuer of the cluster": {Authority: "client", To: "ci", Life: time.Hour},
		"the issuer of admins":     {Authority: "admin", To: "ci", Life: time.Hour},
		"nobody":                   {Authority: "web", Life: time.Hour},
		"no end":                   {Authority: "web", To: "ci"},
		"more than the policy":     {Authority: "web", To: "ci", Life: time.Hour, Limits: certs.Limits{Profiles: []string{"root"}}},
	} {
		_, _, err := h.Grants.Grant(ctx, h.admin, r)
		h.kind(what, err, fault.Invalid)
	}
	_, _, err := h.Grants.Grant(ctx, client, GrantRequest{Authority: "web", To: "bob", Life: time.Hour})
	h.kind("a client that grants itself a right", err, fault.Denied)

	g, token := h.grantTo(GrantRequest{Authority: "web", To: "ci", Limits: certs.Limits{Hosts: []string{"*.ci.example"}}})
	before := h.count()
	refused := func(what string, err, want error) {
		t.Helper()
		if !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", what, err, want)
		}
		if now := h.count(); now != before {
			t.Errorf("%s: %d certificates, then %d", what, before, now)
		}
	}
	_, err = h.ask(token, "other", "a.ci.example")
	refused("another authority", err, certs.ErrLimits)
	_, err = h.ask(token, "", "a.example")
	refused("another host", err, certs.ErrLimits)
	forged, err := certs.NewRequestToken(rand.Reader, certs.RootDigest(h.ClusterIssuers.Root()), nil)
	h.check(err)
	_, err = h.ask(forged, "", "a.ci.example")
	refused("a token that nobody made", err, pkitypes.ErrNoGrant)
	forged.ID = token.ID
	_, err = h.ask(forged, "", "a.ci.example")
	refused("another secret", err, pkitypes.ErrNoGrant)
	_, err = h.ask(certs.Token{ID: token.ID}, "", "a.ci.example")
	refused("no secret", err, pkitypes.ErrNoGrant)
	join, err := h.Joining.CreateToken(ctx, h.admin, time.Hour)
	h.check(err)
	_, err = h.ask(join, "", "a.ci.example")
	refused("a join token", err, pkitypes.ErrNoGrant)
	if _, err := h.Joining.Admit(ctx, pkitypes.JoinRequest{Token: token.Text(), Name: "x"}); !errors.Is(err, pkitypes.ErrBadToken) {
		t.Errorf("a request token joins: %v", err)
	}
	_, err = h.Signing.Sign(ctx, client, SignRequest{Authority: "web", Profile: "server", CSR: h.request("a.ci.example")})
	refused("a client without a grant", err, errNotAdmin)
	_, err = h.Grants.RevokeGrant(ctx, client, g.ID)
	refused("a client that revokes it", err, errNotAdmin)
	_, err = h.Revoker.RevokeGranted(ctx, h.admin, g.ID, "", "")
	refused("certificates of a grant that is good", err, pkitypes.ErrBadRequest)

	h.now = h.now.Add(time.Hour)
	_, err = h.ask(token, "", "a.ci.example")
	refused("an expired grant", err, pkitypes.ErrNoGrant)
	h.now = h.now.Add(-time.Minute)
	_, err = h.ask(token, "", "a.ci.example")
	h.check(err)
}

// TestGrantUses: a grant for a number of certificates gives exactly so many, however many ask at once. A request that is repeated does not count.
func TestGrantUses(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	g, token := h.grantTo(GrantRequest{Authority: "web", To: "ci", Uses: 5, Limits: everyHost()})
	csr := h.request("first.example")
	for i := range 3 {
		s, err := h.Signing.Request(t.Context(), policy.Principal{}, g, SignRequest{Profile: "server", CSR: csr})
		h.check(err)
		if s.Repeated != (i > 0) {
			t.Errorf("request %d: %v", i, s.Repeated)
		}
	}
	var work sync.WaitGroup
	results := make(chan error, 12)
	for i := range cap(results) {
		csr := h.request(fmt.Sprintf("h%d.example", i))
		work.Go(func() {
			_, err := h.Signing.Request(t.Context(), policy.Principal{}, g, SignRequest{Profile: "server", CSR: csr})
			results <- err
		})
	}
	work.Wait()
	close(results)
	issued := 0
	for err := range results {
		if err == nil {
			issued++
		} else if !errors.Is(err, pkitypes.ErrNoGrant) {
			t.Errorf("%v", err)
		}
	}
	if issued != 4 || h.count() != 5 {
		t.Errorf("%d issued, %d on record", issued, h.count())
	}
	_, err := h.ask(token, "", "late.example")
	if !errors.Is(err, pkitypes.ErrNoGrant) {
		t.Errorf("one more: %v", err)
	}
	now, err := h.Grants.findGrant(t.Context(), g.ID)
	h.check(err)
	if now.Used != 5 {
		t.Errorf("%+v", now)
	}
}

// TestGrantRevoked: once a grant is revoked, what was issued with it is not renewed; and all of it can be revoked, renewed certificates too. A grant that
// has only expired lets hosts renew.
func TestGrantRevoked(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	web := h.create("web")
	bystander := h.issue("web", "server", "z.example", 0, "z.example")
	g, token := h.grantTo(GrantRequest{Authority: "web", To: "ci", Limits: everyHost()})
	var all []held
	for i := range 3 {
		host := fmt.Sprintf("h%d.example", i)
		key, err := certs.GenerateKey(rand.Reader)
		h.check(err)
		csr, err := certs.NewLeafRequest(certs.Source{Now: h.now, Rand: rand.Reader}, key, nil, []string{host})
		h.check(err)
		grant, err := h.Grants.GrantOfToken(t.Context(), token)
		h.check(err)
		s, err := h.Signing.Request(t.Context(), policy.Principal{}, grant, SignRequest{Profile: "peer", CSR: csr})
		h.check(err)
		all = append(all, held{s.Chain[0], key})
	}
	h.now = h.now.Add(2 * time.Hour)
	all = append(all, h.renew(all[0]))
	_, err := h.Grants.RevokeGrant(t.Context(), h.admin, g.ID)
	h.check(err)
	h.refuses("a renewal after the revocation", h.renewal(all[1], all[1].key), pkitypes.ErrGrantRevoked)
	page, err := h.Revoker.RevokeGranted(t.Context(), h.admin, g.ID, "", "keyCompromise")
	h.check(err)
	if len(page.Revoked) != len(all) || page.Next != "" {
		t.Errorf("%+v", page)
	}
	_, serials := h.revoked(web)
	if len(serials) != len(all) {
		t.Errorf("the list has %v", serials)
	}
	h.renew(bystander)
	if again, err := h.Revoker.RevokeGranted(t.Context(), h.admin, g.ID, "", ""); err != nil || len(again.Revoked) != 0 {
		t.Errorf("%+v, %v", again, err)
	}
}

// TestGrantOverRotation: a grant goes on while its authority is replaced, and what both keys have issued with it is revoked.
func TestGrantOverRotation(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	g, token := h.grantTo(GrantRequest{Authority: "web", To: "ci", Limits: everyHost()})
	before, err := h.ask(token, "web", "a.example")
	h.check(err)
	_, err = h.NamedRotation.Rotate(t.Context(), h.admin, pkitypes.RotationStep{Name: "web", To: pkitypes.Staged})
	h.check(err)
	if _, err := h.Lifecycle.Disable(t.Context(), h.admin, "web", false); !errors.Is(err, pkitypes.ErrRotating) {
		t.Errorf("it ends while another one is to issue in its place: %v", err)
	}
	for _, name := range []string{"web.next", "web.0"} {
		if name == "web.0" {
			_, err = h.NamedRotation.Rotate(t.Context(), h.admin, pkitypes.RotationStep{Name: "web", To: pkitypes.Applied})
			h.check(err)
		}
		_, _, err := h.Grants.Grant(t.Context(), h.admin, GrantRequest{Authority: name, To: "x", Life: time.Hour})
		h.kind("a grant of "+name, err, fault.Invalid)
		_, err = h.Lifecycle.ChangePolicy(t.Context(), h.admin, name, certs.DefaultPolicy(), 0)
		h.kind("a policy of "+name, err, fault.Invalid)
	}
	after, err := h.ask(token, "web", "b.example")
	h.check(err)
	if after.Named.Certificate().Equal(before.Named.Certificate()) {
		t.Error("the authority was not replaced")
	}
	_, err = h.Grants.RevokeGrant(t.Context(), h.admin, g.ID)
	h.check(err)
	page, err := h.Revoker.RevokeGranted(t.Context(), h.admin, g.ID, "", "")
	h.check(err)
	if len(page.Revoked) != 2 {
		t.Errorf("%+v", page)
	}
}

// TestClientGrant: the holder of a client certificate asks with it, for what its grant allows. An agent or an admin's issuer that gives the same name does not.
func TestClientGrant(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	g, token := h.grantTo(GrantRequest{Authority: "web", To: "bob", Client: true, Limits: certs.Limits{Hosts: []string{"*.example"}, Profiles: []string{"server"}}})
	if token.Text() != "" {
		t.Error("a token beside the certificate")
	}
	holder := func(role policy.Role, name string) policy.Principal {
		return policy.NewHolder(name, policy.Certificate{Issuer: "aa", Serial: "02"}, role, true)
	}
	order := func(host string) SignRequest {
		return SignRequest{Authority: "web", Profile: "server", CSR: h.request(host)}
	}
	for what, who := range map[string]policy.Principal{
		"an agent": holder(policy.RoleAgent, "bob"), "a KMS plugin": holder(policy.RoleKMS, "bob"), "another client": holder(policy.RoleClient, "alice"),
		"a user of that name": holder(policy.RoleClient, "alice").WithUser("bob", 1, true),
	} {
		if _, err := h.Signing.Sign(t.Context(), who, order("a.example")); !errors.Is(err, errNotAdmin) {
			t.Errorf("%s: %v", what, err)
		}
	}
	bob := holder(policy.RoleClient, "bob")
	s, err := h.Signing.Sign(t.Context(), bob, order("a.example"))
	h.check(err)
	page, err := h.Describer.Index(t.Context(), "web", "", false, Search{})
	h.check(err)
	if len(page.Certificates) != 1 || page.Certificates[0].By != "bob" || page.Certificates[0].Grant != g.ID || s.Chain[0].Subject.CommonName != "a.example" {
		t.Errorf("%+v", page.Certificates)
	}
	if _, err := h.Signing.Sign(t.Context(), bob, order("a.test")); !errors.Is(err, certs.ErrLimits) {
		t.Errorf("another host: %v", err)
	}
	if _, _, err := h.Grants.Grant(t.Context(), h.admin, GrantRequest{Authority: "web", To: "bob", Client: true, Life: time.Hour}); !errors.Is(err, pkitypes.ErrGrantExists) {
		t.Errorf("a second grant: %v", err)
	}
	_, err = h.Signing.Request(t.Context(), bob, g, order("b.example"))
	h.check(err)
	if _, err := h.Signing.Request(t.Context(), bob, g, order("b.test")); !errors.Is(err, certs.ErrLimits) {
		t.Errorf("%v", err)
	}
	_, err = h.Grants.RevokeGrant(t.Context(), h.admin, g.ID)
	h.check(err)
	if _, err := h.Signing.Sign(t.Context(), bob, order("a.example")); !errors.Is(err, errNotAdmin) {
		t.Errorf("after the revocation: %v", err)
	}
	next, _ := h.grantTo(GrantRequest{Authority: "web", To: "bob", Client: true})
	list, err := h.Grants.Grants(t.Context(), "web", "")
	h.check(err)
	if len(list.Grants) != 2 || next.ID == g.ID {
		t.Errorf("%+v", list)
	}
}
