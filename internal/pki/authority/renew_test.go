package authority

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

const yearOff = 365 * 24 * time.Hour

// held is a certificate with its key, as a host has it.
type held struct {
	*x509.Certificate
	key crypto.Signer
}

// issue gets a certificate for a new key on an admin's request.
func (h *house) issue(authority, profile, name string, life time.Duration, hosts ...string) held {
	h.t.Helper()
	key, err := certs.GenerateKey(rand.Reader)
	h.check(err)
	der, err := certs.NewLeafRequest(certs.Source{Now: h.now, Rand: rand.Reader}, key, certs.DN{{Name: "commonName", Value: name}}, hosts)
	h.check(err)
	s, err := h.Signing.Sign(h.t.Context(), h.admin, SignRequest{Authority: authority, Profile: profile, CSR: der, Life: life})
	h.check(err)
	return held{s.Chain[0], key}
}

// renewal is a request for a renewal, signed by the key of the present certificate.
func (h *house) renewal(old held, key crypto.Signer, names ...string) pkitypes.RenewRequest {
	h.t.Helper()
	csr, err := certs.NewLeafRequest(certs.Source{Now: h.now, Rand: rand.Reader}, key, nil, names)
	h.check(err)
	nonce, err := h.Renewals.RenewalNonce()
	h.check(err)
	proof, err := certs.SignRenewal(rand.Reader, old.key, old.Certificate, csr, nonce)
	h.check(err)
	return pkitypes.RenewRequest{Certificate: old.Raw, CSR: csr, Nonce: nonce, Proof: proof}
}

func (h *house) renew(old held) held {
	h.t.Helper()
	s, err := h.Renewals.Renew(h.t.Context(), h.renewal(old, old.key))
	h.check(err)
	return held{s.Chain[0], old.key}
}

// refuses checks that a renewal is refused with this error, and that nothing was issued.
func (h *house) refuses(what string, r pkitypes.RenewRequest, want error) {
	h.t.Helper()
	before := h.count()
	_, err := h.Renewals.Renew(h.t.Context(), r)
	if !errors.Is(err, want) {
		h.t.Errorf("%s: %v, want %v", what, err, want)
	}
	if after := h.count(); after != before {
		h.t.Errorf("%s: %d certificates, then %d", what, before, after)
	}
}

func (h *house) count() (n int) {
	h.t.Helper()
	all, err := h.Directory.All(h.t.Context())
	h.check(err)
	for _, one := range all {
		page, err := h.Describer.Index(h.t.Context(), one.Name, "", false, Search{})
		h.check(err)
		n += len(page.Certificates)
	}
	return n
}

// TestRenewalRefused: whoever lacks the key, brings a foreign, revoked or long ended certificate, asks for more than it has, or sends an old
// request again, gets nothing.
func TestRenewalRefused(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	box, err := seal.NewBox(seal.NewSecret(make([]byte, 32)))
	h.check(err)
	h.o.Secrets = box // authority keys and nonces are sealed with it from now on
	h.create("web")
	good := h.issue("web", "server", "a.example", 0, "a.example")
	other, err := certs.GenerateKey(rand.Reader)
	h.check(err)

	r := h.renewal(good, other)
	r.Proof, err = certs.SignRenewal(rand.Reader, other, good.Certificate, r.CSR, r.Nonce)
	h.check(err)
	h.refuses("another key", r, certs.ErrNoProof)
	r = h.renewal(good, other)
	r.CSR = h.renewal(good, good.key).CSR
	h.refuses("a proof for another request", r, certs.ErrNoProof)
	r = h.renewal(good, other)
	r.Nonce = slices.Clone(r.Nonce)
	r.Nonce[len(r.Nonce)-1] ^= 1
	h.refuses("a forged nonce", r, pkitypes.ErrStaleNonce)
	r = h.renewal(good, good.key)
	r.Nonce = nil
	h.refuses("no nonce", r, pkitypes.ErrStaleNonce)
	h.refuses("an empty request", pkitypes.RenewRequest{}, pkitypes.ErrStaleNonce)

	elsewhere := newHouse(t)
	elsewhere.create("web")
	foreign := elsewhere.issue("web", "server", "a.example", 0, "a.example")
	h.refuses("a certificate of another cluster's authority with the same name", h.renewal(foreign, foreign.key), pkitypes.ErrUnknownIssuer)
	self, err := certs.NewSelfSigned(certs.Source{Now: h.now, Rand: rand.Reader}, other, certs.DN{{Name: "commonName", Value: "web"}}, time.Hour, certs.Constraints{})
	h.check(err)
	h.refuses("a certificate that its holder has made", h.renewal(held{self, other}, other), pkitypes.ErrUnknownIssuer)

	h.refuses("another name", h.renewal(good, good.key, "b.example"), certs.ErrPolicy)
	h.refuses("one name more", h.renewal(good, good.key, "a.example", "b.example"), certs.ErrPolicy)
	weak, err := h.Lifecycle.Create(t.Context(), h.admin, CreateRequest{Name: "strict", Mode: pkitypes.ModeSelfSigned, Policy: onlyP384()})
	h.check(err)
	r = h.renewal(h.strict(weak), other)
	h.refuses("a key that the policy does not allow", r, certs.ErrPolicy)

	brief := h.issue("web", "server", "contractor.example", 12*time.Hour, "contractor.example")
	h.refuses("one that was issued for half a day", h.renewal(brief, brief.key), certs.ErrPolicy)

	r = h.renewal(good, good.key)
	h.now = h.now.Add(maxNonceAge + time.Second)
	h.refuses("an old nonce", r, pkitypes.ErrStaleNonce)
	h.now = h.now.Add(-2*maxNonceAge - 2*time.Second)
	h.refuses("a nonce from the future", r, pkitypes.ErrStaleNonce)
	h.now = onemember.Now().Add(-2 * time.Hour)
	h.refuses("a member whose clock is behind", h.renewal(good, good.key), certs.ErrPolicy)

	h.now = onemember.Now()
	_, err = h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", Certificate: good.Certificate})
	h.check(err)
	h.refuses("a revoked certificate", h.renewal(good, good.key), pkitypes.ErrRenewRevoked)
}

// living creates an authority whose certificates live so long.
func (h *house) living(name string, life time.Duration) *CA {
	h.t.Helper()
	p := certs.DefaultPolicy()
	p.Life = certs.Duration(life)
	n, err := h.Lifecycle.Create(h.t.Context(), h.admin, CreateRequest{Name: name, Mode: pkitypes.ModeSelfSigned, Policy: &p})
	h.check(err)
	return n
}

func onlyP384() *certs.Policy {
	p := certs.DefaultPolicy()
	p.Keys = []string{"p384"}
	return &p
}

// strict gets a certificate of an authority that allows P-384 only.
func (h *house) strict(n *CA) held {
	h.t.Helper()
	key, err := certs.GenerateKeyOf(certs.Source{Now: h.now, Rand: rand.Reader}, "p384")
	h.check(err)
	der, err := certs.NewLeafRequest(certs.Source{Now: h.now, Rand: rand.Reader}, key, certs.DN{{Name: "commonName", Value: "x"}}, nil)
	h.check(err)
	s, err := h.Signing.Sign(h.t.Context(), h.admin, SignRequest{Authority: n.Name, Profile: "client", CSR: der})
	h.check(err)
	return held{s.Chain[0], key}
}

// TestRenewalGrace: a host that was off comes back for as long after the end of its certificate as the policy says; an admin never does.
func TestRenewalGrace(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.living("web", 30*24*time.Hour)
	for name, grace := range map[string]time.Duration{"none": 0, "short": 24 * time.Hour} {
		p := certs.DefaultPolicy()
		p.RenewGrace, p.Life = (*certs.Duration)(&grace), certs.Duration(30*24*time.Hour)
		_, err := h.Lifecycle.Create(t.Context(), h.admin, CreateRequest{Name: name, Mode: pkitypes.ModeSelfSigned, Policy: &p})
		h.check(err)
	}
	certificates := map[string]held{}
	for authority, profile := range map[string]string{"web": "server", "none": "server", "short": "server", "client": "", "admin": ""} {
		hosts := []string{"a.example"}
		if profile == "" {
			hosts = nil
		}
		certificates[authority] = h.issue(authority, profile, "a.example", 30*24*time.Hour, hosts...)
	}
	end := certificates["web"].NotAfter
	for _, c := range []struct {
		after time.Duration
		who   string
		ok    bool
	}{
		{-time.Hour, "none", true}, {time.Second, "none", false},
		{-time.Hour, "admin", true}, {time.Second, "admin", false},
		{24 * time.Hour, "short", true}, {24*time.Hour + time.Second, "short", false},
		{yearOff, "client", true}, {yearOff, "web", true}, {certs.DefaultRenewGrace, "web", true}, {certs.DefaultRenewGrace + time.Second, "web", false},
	} {
		h.now = end.Add(c.after)
		s, err := h.Renewals.Renew(t.Context(), h.renewal(certificates[c.who], certificates[c.who].key))
		if c.ok != (err == nil) || !c.ok && !errors.Is(err, certs.ErrPolicy) {
			t.Errorf("%s, %v after the end: %v", c.who, c.after, err)
		}
		if err == nil && !s.Chain[0].NotAfter.After(h.now) {
			t.Errorf("%s: the new one ends at %v", c.who, s.Chain[0].NotAfter)
		}
	}
}

func TestLongerGracePeriodDoesNotReviveRevokedName(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	p := certs.DefaultPolicy()
	p.RenewGrace = new(certs.Duration)
	_, err := h.Lifecycle.Create(t.Context(), h.admin, CreateRequest{Name: "vpn", Mode: pkitypes.ModeSelfSigned, Policy: &p})
	h.check(err)
	ann, bob := h.issue("vpn", "client", "ann", 0), h.issue("vpn", "client", "bob", 0)
	h.now = ann.NotAfter.Add(time.Hour)
	_, err = h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "vpn", CommonName: "ann"})
	h.check(err)
	p.RenewGrace = nil
	_, err = h.Lifecycle.ChangePolicy(t.Context(), h.admin, "vpn", p, 0)
	h.check(err)
	h.renew(bob)
	h.refuses("the revoked name", h.renewal(ann, ann.key), pkitypes.ErrRenewRevoked)
}

// TestRenewalKeeps: the new certificate says what the old one said, for as long, and both are valid.
func TestRenewalKeeps(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.living("web", 20*24*time.Hour)
	first := h.issue("web", "etcd-server", "a.example", 0, "a.example", "10.0.0.1")
	old := first
	for range 20 { // nothing wears off
		h.now = h.now.Add(14 * 24 * time.Hour)
		next := h.renew(old)
		if next.NotAfter.Sub(next.NotBefore) != first.NotAfter.Sub(first.NotBefore) || !next.NotAfter.After(old.NotAfter) ||
			string(next.RawSubject) != string(first.RawSubject) || !slices.Equal(next.DNSNames, first.DNSNames) || !next.IPAddresses[0].Equal(first.IPAddresses[0]) ||
			!slices.Equal(next.ExtKeyUsage, first.ExtKeyUsage) || next.SerialNumber.Cmp(old.SerialNumber) == 0 {
			t.Fatalf("%+v\nwas renewed from %+v", next.Certificate, first.Certificate)
		}
		old = next
	}
	page, err := h.Describer.Index(t.Context(), "web", "", false, Search{})
	h.check(err)
	for _, c := range page.Certificates {
		if c.Status == "revoked" || !strings.Contains(c.By, "ann") || c.Profile != "etcd-server" {
			t.Errorf("%+v", c)
		}
	}
	// The same request again, since its answer was lost, gets the same certificate.
	r := h.renewal(old, old.key)
	one, err := h.Renewals.Renew(t.Context(), r)
	h.check(err)
	two, err := h.Renewals.Renew(t.Context(), r)
	h.check(err)
	if !two.Repeated || !one.Chain[0].Equal(two.Chain[0]) {
		t.Error("a repeated request got another certificate")
	}
}

func TestRenewalRegainsItsLifetimeAfterAShorterPolicy(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	h := newHouse(t)
	h.living("web", 90*day)
	c := h.issue("web", "server", "www.example.com", 200*day, "www.example.com")
	for _, step := range []struct{ limit, want time.Duration }{
		{7 * day, 7 * day}, {7 * day, 7 * day}, {30 * day, 30 * day}, {800 * day, 200 * day}, {800 * day, 200 * day},
	} {
		p := certs.DefaultPolicy()
		p.Life, p.MaxLife = certs.Duration(step.limit), certs.Duration(step.limit)
		_, err := h.Lifecycle.ChangePolicy(t.Context(), h.admin, "web", p, 0)
		h.check(err)
		h.now = h.now.Add(day)
		c = h.renew(c)
		if got := c.NotAfter.Sub(h.now); got > step.want || got < step.want-2*time.Hour { // the limit includes the backdating
			t.Errorf("under a limit of %v, the renewal lasts %v, want %v", step.limit, got, step.want)
		}
	}
}

// TestRevocationEndsLine: whoever had a key can have renewed its certificate. So one revocation ends what was renewed from it and what it was
// renewed from, and also a certificate that has ended.
func TestRevocationEndsLine(t *testing.T) {
	t.Parallel()
	for name, revoke := range map[string]func(first, second, third held) RevokeRequest{
		"the first": func(first, _, _ held) RevokeRequest { return RevokeRequest{Certificate: first.Certificate} },
		"the last":  func(_, _, third held) RevokeRequest { return RevokeRequest{Certificate: third.Certificate} },
		"by name":   func(_, _, _ held) RevokeRequest { return RevokeRequest{CommonName: "a.example"} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHouse(t)
			web := h.living("web", 30*24*time.Hour)
			first := h.issue("web", "server", "a.example", 0, "a.example")
			bystander := h.issue("web", "server", "b.example", 0, "b.example")
			second := h.renew(first)
			h.now = h.now.Add(20 * 24 * time.Hour)
			third := h.renew(second)
			h.now = h.now.Add(15 * 24 * time.Hour) // the first two have ended
			r := revoke(first, second, third)
			r.Authority, r.Reason = "web", "keyCompromise"
			_, err := h.Revoker.Revoke(t.Context(), h.admin, r)
			h.check(err)
			if _, serials := h.revoked(web); !slices.Contains(serials, third.SerialNumber.Text(16)) {
				t.Errorf("revoked are %v", serials)
			}
			for i, c := range []held{first, second, third} {
				h.refuses([]string{"first", "second", "third"}[i], h.renewal(c, c.key), pkitypes.ErrRenewRevoked)
			}
			h.renew(bystander)
		})
	}
	t.Run("ended, by name", func(t *testing.T) {
		t.Parallel()
		h := newHouse(t)
		h.living("web", 30*24*time.Hour)
		old := h.issue("web", "server", "a.example", 0, "a.example")
		h.now = h.now.Add(31 * 24 * time.Hour)
		for _, want := range []int{1, 0} {
			done, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", CommonName: "a.example"})
			h.check(err)
			if len(done) != want || want == 1 && !done[0].Expired {
				t.Errorf("%+v", done)
			}
		}
		h.refuses("ended and revoked by name", h.renewal(old, old.key), pkitypes.ErrRenewRevoked)
	})
	t.Run("superseded", func(t *testing.T) {
		t.Parallel()
		h := newHouse(t)
		h.create("web")
		first := h.issue("web", "server", "a.example", 0, "a.example")
		second := h.renew(first)
		_, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", Certificate: first.Certificate, Reason: "superseded"})
		h.check(err)
		h.refuses("superseded", h.renewal(first, first.key), pkitypes.ErrRenewRevoked)
		h.renew(second)
	})
}

// TestRenewalInALoop: a holder cannot fill the store.
func TestRenewalInALoop(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	c := h.issue("web", "server", "a.example", 0, "a.example")
	for range maxLive {
		h.renew(c)
	}
	h.refuses("once more", h.renewal(c, c.key), pkitypes.ErrRenewsTooOften)
	h.now = h.now.Add(91 * 24 * time.Hour)
	h.renew(c)
}

// TestEnding: people hear of the certificates that end soon and that nobody has renewed, replaced or revoked, and of no others.
func TestEnding(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	names := func() (out []string) {
		h.t.Helper()
		for range 3 {
			h.check(h.Maintain(t.Context()))
			h.now = h.now.Add(time.Minute)
		}
		list, count, err := h.Expirations.ExpiringSoon(t.Context(), 10)
		h.check(err)
		if int(count) != len(list) {
			t.Errorf("%d of %d", len(list), count)
		}
		for _, e := range list {
			if e.Authority != "web" || e.By == "" || e.Serial == "" || e.NotAfter.IsZero() {
				t.Errorf("%+v", e)
			}
			out = append(out, e.Subject)
		}
		slices.Sort(out)
		return out
	}
	h.issue("web", "server", "forgotten.example", 0, "forgotten.example")
	h.issue("web", "server", "job.example", 24*time.Hour, "job.example")
	renewed := h.issue("web", "server", "renewed.example", 0, "renewed.example")
	gone := h.issue("web", "server", "gone.example", 0, "gone.example")
	h.issue("web", "server", "replaced.example", 0, "replaced.example")
	if got := names(); got != nil {
		t.Errorf("on the first day: %v", got)
	}
	h.now = onemember.Now().Add(60 * 24 * time.Hour)
	renewed = h.renew(renewed)
	h.issue("web", "server", "replaced.example", 0, "replaced.example")
	_, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", Certificate: gone.Certificate, Reason: "cessationOfOperation"})
	h.check(err)
	h.now = onemember.Now().Add(70 * 24 * time.Hour)
	if got := names(); !slices.Equal(got, []string{"/CN=forgotten.example"}) {
		t.Errorf("after 70 days: %v", got)
	}
	h.now = onemember.Now().Add(96 * 24 * time.Hour)
	if got := names(); !slices.Equal(got, []string{"/CN=forgotten.example"}) {
		t.Errorf("days after its end: %v", got)
	}
	h.now = onemember.Now().Add(98 * 24 * time.Hour)
	if got := names(); got != nil {
		t.Errorf("a week after its end: %v", got)
	}
	h.now = renewed.NotAfter.Add(-24 * time.Hour)
	if got := names(); !slices.Contains(got, "/CN=renewed.example") {
		t.Errorf("a program that renewed once does not any more: %v", got)
	}
}

// TestRenewalHints: who comes too late reads for how long it would have worked, and what works now.
func TestRenewalHints(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	c := h.issue("web", "server", "a.example", 0, "a.example")
	h.now = c.NotAfter.Add(2 * yearOff)
	_, err := h.Renewals.Renew(t.Context(), h.renewal(c, c.key))
	if hint := fault.From(err).Hint; !strings.Contains(hint, "400d") || !strings.Contains(hint, "holdfast cert issue") {
		t.Errorf("%v: %q", err, hint)
	}
}

// TestRenewableBefore: rows of earlier releases do not say whether the life was asked for, so its length decides.
func TestRenewableBefore(t *testing.T) {
	t.Parallel()
	n := &CA{Policy: certs.DefaultPolicy()}
	for life, want := range map[time.Duration]bool{90*24*time.Hour + time.Hour: true, 90*24*time.Hour - time.Second: true, 13 * time.Hour: false} {
		if r := (&issuedRecord{NotAfter: onemember.Now().Add(life), NotBefore: onemember.Now()}); r.renewable(n) != want {
			t.Errorf("%v: renewable %v", life, !want)
		}
	}
}

// TestRevocationAfterRotation: a line whose certificates are of two generations of an authority ends as a whole.
func TestRevocationAfterRotation(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.o.KeepRootKey = func([]byte) error { return nil }
	first := h.issue("client", "", "web1", 0)
	_, err := h.ClusterRotation.Stage(t.Context(), h.admin, false)
	h.check(err)
	h.follow()
	_, err = h.ClusterRotation.Apply(t.Context(), h.admin)
	h.check(err)
	h.follow()
	second := h.renew(first)
	if first.CheckSignatureFrom(h.ClusterIssuers.Issuers()[policy.RoleClient]) == nil || second.CheckSignatureFrom(h.ClusterIssuers.Issuers()[policy.RoleClient]) != nil {
		t.Fatal("both are of one generation")
	}
	done, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "client", Certificate: second.Certificate, Reason: "keyCompromise"})
	h.check(err)
	if len(done) != 2 {
		t.Errorf("%+v", done)
	}
	for _, c := range []held{first, second} {
		h.refuses(c.SerialNumber.Text(16), h.renewal(c, c.key), pkitypes.ErrRenewRevoked)
	}
}
