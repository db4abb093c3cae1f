package authority

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

func (h *house) kind(what string, err error, want fault.Kind) {
	h.t.Helper()
	if f := fault.From(err); f == nil || f.Kind != want {
		h.t.Errorf("%s: %v, want a refusal of the kind %v", what, err, want)
	}
}

// TestPolicyChangeRefused: a policy that is bad, outdated, for one of the cluster's own authorities, or from somebody who is no admin changes nothing.
func TestPolicyChangeRefused(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	web := h.create("web")
	ctx, next := t.Context(), certs.DefaultPolicy()
	next.MaxLife = next.Life
	client := policy.NewHolder("bob", policy.Certificate{Issuer: "aa", Serial: "02"}, policy.RoleClient, true)
	change := func(who policy.Principal, name string, p certs.Policy, revision int64) error {
		_, err := h.Lifecycle.ChangePolicy(ctx, who, name, p, revision)
		return err
	}
	h.kind("a client", change(client, "web", next, 0), fault.Denied)
	h.kind("an issuer of the cluster", change(h.admin, "client", next, 0), fault.Invalid)
	h.kind("a root", change(h.admin, "root", next, 0), fault.Invalid)
	h.kind("no authority", change(h.admin, "none", next, 0), fault.NotFound)
	h.kind("an empty policy", change(h.admin, "web", certs.Policy{}, 0), fault.Invalid)
	h.kind("a former revision", change(h.admin, "web", next, web.revision-1), fault.Conflict)
	_, err := h.Lifecycle.Disable(ctx, client, "web", false)
	h.kind("a client that ends it", err, fault.Denied)
	_, err = h.Lifecycle.Disable(ctx, h.admin, "admin", false)
	h.kind("the end of an issuer of the cluster", err, fault.Invalid)
	now, err := h.Directory.Lookup(ctx, "web")
	h.check(err)
	if now.revision != web.revision || now.Ended != nil {
		t.Errorf("the row has revision %d, was %d; ended %v", now.revision, web.revision, now.Ended)
	}
}

// TestPolicyChange: the trial names what the new policy refuses, and only that; what was issued stays valid, and what is issued or renewed
// later follows the new policy.
func TestPolicyChange(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	web := h.create("web")
	good := h.issue("web", "server", "a.example", 24*time.Hour*90, "a.example")
	name := h.issue("web", "server", "b.test", 0, "b.test")
	long := h.issue("web", "server", "c.example", 24*time.Hour*365, "c.example")
	profile := h.issue("web", "client", "d", 0)
	revoked := h.issue("web", "client", "e", 0)
	_, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", Certificate: revoked.Certificate})
	h.check(err)

	next := certs.DefaultPolicy()
	next.SANs, next.Profiles, next.MaxLife = []string{"dns:*.example"}, []string{"server"}, next.Life
	trial, err := h.Lifecycle.TryPolicy(t.Context(), "web", next, "")
	h.check(err)
	why := map[string]string{}
	for _, r := range trial.Refused {
		why[r.Serial] = r.Why
	}
	if trial.Checked != 4 || len(why) != 3 || !strings.Contains(why[name.SerialNumber.Text(16)], "b.test") ||
		!strings.Contains(why[long.SerialNumber.Text(16)], "365d") || !strings.Contains(why[profile.SerialNumber.Text(16)], "client") {
		t.Errorf("checked %d, refused %v", trial.Checked, why)
	}
	if trial, err := h.Lifecycle.TryPolicy(t.Context(), "web", web.Policy, ""); err != nil || len(trial.Refused) != 0 {
		t.Errorf("the present policy refuses %v, %v", trial.Refused, err)
	}

	changed, err := h.Lifecycle.ChangePolicy(t.Context(), h.admin, "web", next, web.revision)
	h.check(err)
	if changed.revision == web.revision || changed.Certificate().Equal(web.Certificate()) == false {
		t.Errorf("revision %d, then %d", web.revision, changed.revision)
	}
	h.refuses("a name that is not allowed any more", h.renewal(name, name.key), certs.ErrPolicy)
	h.refuses("a profile that is not allowed any more", h.renewal(profile, profile.key), certs.ErrPolicy)
	h.renew(good)
	if got := h.renew(long); got.NotAfter.Sub(h.now) > time.Duration(next.MaxLife) {
		t.Errorf("renewed until %v", got.NotAfter)
	}
	page, err := h.Describer.Index(t.Context(), "web", "", false, Search{})
	h.check(err)
	for _, c := range page.Certificates {
		if c.Status != "valid" && c.Serial != revoked.SerialNumber.Text(16) {
			t.Errorf("%+v", c)
		}
	}
	if same, err := h.Lifecycle.ChangePolicy(t.Context(), h.admin, "web", next, 0); err != nil || same.revision != changed.revision {
		t.Errorf("the same policy again: revision %d, %v", same.revision, err)
	}
}

// TestEndedAuthority: an authority that has ended signs and renews nothing, but what it issued can be revoked and its list goes on. Members of
// earlier releases, which do not know that it has ended, find a policy without profiles.
func TestEndedAuthority(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	web := h.create("web")
	one := h.issue("web", "server", "a.example", 0, "a.example")
	next := h.renew(one)
	for range 2 {
		n, err := h.Lifecycle.Disable(t.Context(), h.admin, "web", false)
		h.check(err)
		if n.Ended == nil || h.Describer.Origin(n) != nil {
			t.Errorf("%+v", n)
		}
	}
	_, err := h.Signing.Sign(t.Context(), h.admin, SignRequest{Authority: "web", Profile: "server", CSR: h.request("b.example")})
	if !errors.Is(err, pkitypes.ErrDisabled) {
		t.Errorf("it signs: %v", err)
	}
	h.refuses("a renewal", h.renewal(one, one.key), pkitypes.ErrDisabled)
	_, err = h.Lifecycle.ChangePolicy(t.Context(), h.admin, "web", certs.DefaultPolicy(), 0)
	if !errors.Is(err, pkitypes.ErrDisabled) {
		t.Errorf("a policy brings it back: %v", err)
	}
	data, err := h.row(t.Context(), authorityKey("web"))
	h.check(err)
	var old struct {
		Policy certs.Policy `json:"policy"`
	}
	h.check(json.Unmarshal(data, &old))
	if len(old.Policy.Profiles) != 0 {
		t.Errorf("a member of an earlier release issues %v", old.Policy.Profiles)
	}

	h.now = h.now.Add(300 * 24 * time.Hour) // far beyond the life of one list
	done, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", Certificate: next.Certificate, Reason: "keyCompromise"})
	h.check(err)
	if _, serials := h.revoked(web); len(serials) != 1 || len(done) != 1 {
		t.Errorf("revoked %v, and the list has %v", done, serials)
	}

	n, err := h.Lifecycle.Disable(t.Context(), h.admin, "web", true)
	h.check(err)
	if n.Ended != nil || len(n.Policy.Profiles) != len(certs.DefaultPolicy().Profiles) {
		t.Errorf("%+v", n)
	}
	h.sign("web", "c.example")
}
