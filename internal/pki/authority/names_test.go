package authority

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

func TestTakenNames(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	h.create("web")
	type requester func(profile, name string) (*Signed, error)
	request := func(profile, name string) SignRequest {
		return SignRequest{Authority: "web", Profile: profile, CSR: h.request(name)}
	}
	grant := func(to string, cfssl bool) requester {
		g, _ := h.grantTo(GrantRequest{Authority: "web", To: to, CFSSL: cfssl, Limits: certs.Limits{Names: []string{"*"}, Hosts: everyHost().Hosts}})
		return func(profile, name string) (*Signed, error) {
			return h.Signing.Request(ctx, policy.Principal{}, g, request(profile, name))
		}
	}
	account := func(id string) requester {
		return func(profile, name string) (*Signed, error) {
			return h.Signing.Enrol(ctx, policy.NewSystem(ACMEAccount+id), request(profile, name))
		}
	}
	expect := func(what string, ask requester, profile, name string, allowed bool) {
		t.Helper()
		if _, err := ask(profile, name); allowed && err != nil || !allowed && (err == nil || !strings.Contains(fault.From(err).Hint, "another subject")) {
			t.Errorf("%s, %s certificate for %s: %v", what, profile, name, err)
		}
	}
	collisions := func(want int) {
		t.Helper()
		if list, err := h.Inventory.Collisions(ctx); err != nil || len(list) != want {
			t.Errorf("got the collisions %+v, %v; want %d", list, err, want)
		}
	}
	early := map[string]requester{"token": grant("ci", false), "cfssl": grant("ci", true), "ACME": account("1")}
	for what, ask := range early {
		expect(what, ask, "client", "db", true)
	}
	collisions(0)
	h.check(h.o.Core.Users.UserAdd(ctx, h.admin, "db", "", true))
	collisions(3)

	expect("another account", account("2"), "client", "db", false)
	expect("another cfssl key", grant("ci", true), "client", "db", false)
	expect("a grant to the user", grant("db", false), "client", "db", true)
	for what, ask := range early {
		expect(what, ask, "client", "admin", false)
		expect(what, ask, "peer", "db", false)
		expect(what, ask, "server", "db", true)
		expect(what, ask, "client", "db", what != "token") // the holder of a token renews with its key
	}
	collisions(5)

	_, err := h.Revoker.Revoke(ctx, h.admin, RevokeRequest{Authority: "web", CommonName: "db"})
	h.check(err)
	for what, ask := range early {
		expect(what+" after the revocation", ask, "client", "db", false)
	}
	collisions(0)
}
