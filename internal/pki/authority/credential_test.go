package authority

import (
	"crypto"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

func (h *house) key() crypto.Signer {
	h.t.Helper()
	key, err := certs.GenerateKey(rand.Reader)
	h.check(err)
	return key
}

// csr returns a CSR for a key. An empty name leaves the subject empty.
func (h *house) csr(key crypto.Signer, name string, hosts ...string) []byte {
	h.t.Helper()
	var subject certs.DN
	if name != "" {
		subject = certs.DN{{Name: "commonName", Value: name}}
	}
	der, err := certs.NewLeafRequest(certs.Source{Now: h.now, Rand: rand.Reader}, key, subject, hosts)
	h.check(err)
	return der
}

// obtain returns the certificate that sign issues for a new key and a host.
func (h *house) obtain(host string, sign func(SignRequest) (*Signed, error)) held {
	h.t.Helper()
	key := h.key()
	s, err := sign(SignRequest{Authority: "web", Profile: "server", CSR: h.csr(key, host, host)})
	h.check(err)
	return held{s.Chain[0], key}
}

func (h *house) withGrant(g *pkitypes.Grant) func(SignRequest) (*Signed, error) {
	return func(r SignRequest) (*Signed, error) {
		return h.Signing.Request(h.t.Context(), policy.Principal{}, g, r)
	}
}

func (h *house) withACME(r SignRequest) (*Signed, error) {
	return h.Signing.Enrol(h.t.Context(), policy.NewSystem(ACMEAccount+"1"), r)
}

// nameOf returns how records name a certificate of the current key of a CA.
func (h *house) nameOf(authority string, c held) policy.Certificate {
	h.t.Helper()
	n, err := h.Directory.Lookup(h.t.Context(), authority)
	h.check(err)
	return certs.Name(c.Certificate, n.Certificate())
}

func (h *house) as(authority string, role policy.Role, c held) policy.Principal {
	h.t.Helper()
	return policy.NewHolder(c.Subject.CommonName, h.nameOf(authority, c), role, true)
}

func (h *house) revoke(authority string, c held, reason string) []pkitypes.Revoked {
	h.t.Helper()
	done, err := h.Revoker.Revoke(h.t.Context(), h.admin, RevokeRequest{Authority: authority, Certificate: c.Certificate, Reason: reason, Force: true})
	h.check(err)
	return done
}

// wantRevoked checks that exactly these certificates are on the CRL of a CA.
func (h *house) wantRevoked(authority string, certs ...held) {
	h.t.Helper()
	n, err := h.Directory.Lookup(h.t.Context(), authority)
	h.check(err)
	_, got := h.revoked(n)
	var want []string
	for _, c := range certs {
		want = append(want, c.SerialNumber.Text(16))
	}
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		h.t.Errorf("the CRL of %s has %v, want %v", authority, got, want)
	}
}

func (h *house) wantError(what string, err, want error) {
	h.t.Helper()
	if !errors.Is(err, want) {
		h.t.Errorf("%s: %v, want %v", what, err, want)
	}
}

func (h *house) putRow(key []byte, v any) {
	h.t.Helper()
	row, err := putJSON(key, v)
	h.check(err)
	_, err = h.commit(h.t.Context(), h.o.System, nil, row)
	h.check(err)
}

// recordAsBefore rewrites the record of a certificate as earlier releases wrote it.
func (h *house) recordAsBefore(authority string, c held) {
	h.t.Helper()
	name := h.nameOf(authority, c)
	r, err := h.records.issued(h.t.Context(), name, false)
	h.check(err)
	if r.needsProof() != nil {
		r.Renewable = new(true)
	}
	r.Via, r.Parent = "", ""
	h.putRow(issuedKey(name.Issuer, name.Serial), r)
}

// hostAdmin returns the admin certificate that a member writes on its host.
func (h *house) hostAdmin(member uint64) held {
	h.t.Helper()
	key := h.key()
	chain, err := h.MemberCertificates.issueTo(h.t.Context(), h.o.System, member, hostAdminRequest(member, key.Public()))
	h.check(err)
	return held{chain[0], key}
}

func (h *house) reissue(old held) (held, error) {
	key := h.key()
	chain, err := h.MemberCertificates.IssueHostAdmin(h.t.Context(), h.nameOf("admin", old), key.Public())
	if err != nil {
		return held{}, err
	}
	return held{chain[0], key}, nil
}

// nodeAs requests the certificate of a node of thisSwarm from the CA web.
func (h *house) nodeAs(who policy.Principal, role string) (held, error) {
	id, key := strings.Repeat("1", 25), h.key()
	s, err := h.Swarms.EnrolNode(h.t.Context(), who, thisSwarm, SignRequest{
		Authority: "web", CSR: h.csr(key, id), Hosts: []string{role, id},
		Subject: certs.DN{{Name: "organizationName", Value: thisSwarm}, {Name: "organizationalUnitName", Value: role}, {Name: "commonName", Value: id}},
	})
	return heldOf(s, key), err
}

func heldOf(s *Signed, key crypto.Signer) held {
	if s == nil {
		return held{}
	}
	return held{s.Chain[0], key}
}

// renewalPath is a way in which the holder of a certificate gets the next certificate.
type renewalPath struct {
	authority string
	first     func(*house) held
	next      func(*house, held) (held, error)
	refusal   error // after a revocation; nil: a new line begins
}

func renewalPaths() map[string]renewalPath {
	server := func(h *house) held { return h.issue("web", "server", "a.example", 0, "a.example") }
	host := func(h *house) held { return h.hostAdmin(h.o.Member) }
	renew := func(h *house, old held) (held, error) {
		key := h.key()
		s, err := h.Renewals.Renew(h.t.Context(), h.renewal(old, key))
		return heldOf(s, key), err
	}
	node := func(h *house, _ held) (held, error) {
		n, err := h.Directory.Lookup(h.t.Context(), "web")
		h.check(err)
		return h.nodeAs(manager(n.Certificate()), "swarm-worker")
	}
	kms := func(h *house, by policy.Principal) (held, error) {
		key := h.key()
		chain, err := h.MemberCertificates.Issue(h.t.Context(), by, certs.Request{Profile: certs.KMSProfile, CommonName: "plugin", Key: key.Public()})
		if err != nil {
			return held{}, err
		}
		return held{chain[0], key}, nil
	}
	must := func(get func(*house) (held, error)) func(*house) held {
		return func(h *house) held {
			c, err := get(h)
			h.check(err)
			return c
		}
	}
	return map[string]renewalPath{
		"renew":          {"web", server, renew, pkitypes.ErrRenewRevoked},
		"a host's admin": {"admin", host, renew, pkitypes.ErrRenewRevoked},
		"reissue":        {"admin", host, (*house).reissue, nil},
		"swarm":          {"web", must(func(h *house) (held, error) { return node(h, held{}) }), node, errNodeRevoked},
		"EST": {"web", server, func(h *house, old held) (held, error) {
			h.check(h.EST.ChangeEST(h.t.Context(), h.admin, "web", pkitypes.ESTSettings{On: true}))
			key := h.key()
			s, err := h.EST.RenewPresented(h.t.Context(), "web", old.Certificate, h.csr(key, ""))
			return heldOf(s, key), err
		}, pkitypes.ErrRenewRevoked},
		"KMS plugin": {"kms", must(func(h *house) (held, error) { return kms(h, h.admin) }), func(h *house, old held) (held, error) {
			return kms(h, h.as("kms", policy.RoleKMS, old))
		}, pkitypes.ErrRenewRevoked},
		"standby": {"admin", func(h *house) held { return h.issue("admin", "", "standby", 0) }, func(h *house, old held) (held, error) {
			s, err := h.Signing.Sign(h.t.Context(), h.as("admin", policy.RoleAdmin, old), SignRequest{Authority: "admin", CSR: h.csr(old.key, "standby")})
			return heldOf(s, old.key), err
		}, pkitypes.ErrRenewRevoked},
	}
}

// line returns a certificate and two renewals.
func (p renewalPath) line(h *house) []held {
	h.t.Helper()
	h.create("web")
	line := []held{p.first(h)}
	for range 2 {
		next, err := p.next(h, line[len(line)-1])
		h.check(err)
		line = append(line, next)
	}
	return line
}

func TestRevocationEndsLineOnEveryPath(t *testing.T) {
	t.Parallel()
	for name, p := range renewalPaths() {
		for at := range 3 {
			t.Run(fmt.Sprint(name, " ", at), func(t *testing.T) {
				t.Parallel()
				h := newHouse(t)
				line := p.line(h)
				if done := h.revoke(p.authority, line[at], ""); len(done) != len(line) {
					t.Errorf("revoked %+v", done)
				}
				for _, c := range line {
					_, err := p.next(h, c)
					h.wantError("the next certificate", err, p.refusal)
					if _, err := h.Renewals.Renew(t.Context(), h.renewal(c, c.key)); err == nil {
						t.Error("a revoked certificate was renewed")
					}
				}
				h.wantRevoked(p.authority, line...)
			})
		}
	}
}

func TestSupersededEndsOneCertificate(t *testing.T) {
	t.Parallel()
	for name, p := range renewalPaths() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHouse(t)
			line := p.line(h)
			h.revoke(p.authority, line[1], "superseded")
			h.wantRevoked(p.authority, line[1])
			next, err := p.next(h, line[2])
			h.check(err)
			h.revoke(p.authority, line[1], "keyCompromise") // the admin learns the real reason later
			h.wantRevoked(p.authority, append(line, next)...)
		})
	}
}

func TestRevocationIncludesUnlinkedRenewals(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"reissue", "swarm", "KMS plugin", "standby"} {
		for _, target := range []int{0, 3} {
			h, p := newHouse(t), renewalPaths()[name]
			line := p.line(h)
			for _, c := range line {
				id := h.nameOf(p.authority, c)
				r, err := h.records.issued(t.Context(), id, false)
				h.check(err)
				if r.RenewalChain != "" && name == "KMS plugin" {
					r.By = r.Subject
				}
				r.Via, r.Parent, r.RenewalChain = "", "", ""
				h.putRow(issuedKey(id.Issuer, id.Serial), r)
				h.putRow(renewalChainKey(nameText(id)), renewalChainRecord{})
			}
			linked, err := p.next(h, line[2]) // after the upgrade
			h.check(err)
			line = append(line, linked)
			h.recordAsBefore("admin", h.hostAdmin(h.o.Member+1))
			h.recordAsBefore("admin", h.issue("admin", "", "standby", 0))
			h.revoke(p.authority, line[target], "")
			h.wantRevoked(p.authority, line...)
		}
	}
}

// TestSeparateLines: what an admin issues to others is no renewal, and no host's certificate renews it.
func TestSeparateLines(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	ann := h.issue("admin", "", "ann", 0)
	_, err := h.Signing.Sign(t.Context(), h.as("admin", policy.RoleAdmin, ann), SignRequest{Authority: "admin", CSR: h.csr(h.key(), "ann")})
	h.check(err)
	_, err = h.reissue(ann)
	h.check(err)
	h.revoke("admin", ann, "")
	h.wantRevoked("admin", ann)
}

// TestRenewalNeedsNewProof: the key of a certificate does not prove what ACME or a swarm has checked.
func TestRenewalNeedsNewProof(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	web := h.create("web")
	h.check(h.EST.ChangeEST(t.Context(), h.admin, "web", pkitypes.ESTSettings{On: true}))
	node, err := h.nodeAs(manager(web.Certificate()), "swarm-worker")
	h.check(err)
	ordered, earlier := h.obtain("a.example", h.withACME), h.obtain("b.example", h.withACME)
	h.recordAsBefore("web", earlier)
	all := map[string]held{"ACME": ordered, "ACME, by an earlier release": earlier, "swarm": node}
	p, records := h.export("web")
	imported := newHouse(t)
	imported.moveIn("web", p, records)
	for what, c := range all {
		h.refuses(what, h.renewal(c, c.key), certs.ErrPolicy)
		imported.refuses(what+", imported", imported.renewal(c, c.key), certs.ErrPolicy)
		_, err := h.EST.RenewPresented(t.Context(), "web", c.Certificate, h.csr(c.key, ""))
		h.wantError(what+", by EST", err, certs.ErrPolicy)
	}
	h.now = ordered.NotAfter.Add(time.Hour)
	done, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", CommonName: "a.example"})
	if err != nil || len(done) != 0 {
		t.Errorf("an expired ACME certificate has no renewal to end: %+v, %v", done, err)
	}
	h.obtain("a.example", h.withACME)
}

func TestEarlierRecordsStayRenewable(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	g, _ := h.grantTo(GrantRequest{Authority: "web", To: ACMEAccount + "lookalike", Limits: everyHost()})
	for _, c := range []struct {
		authority, via string
		held
	}{
		{"web", viaAdmin, h.issue("web", "server", "a.example", 0, "a.example")},
		{"web", viaGrant, h.obtain("b.example", h.withGrant(g))},
		{"client", viaAdmin, h.issue("client", "", "bob", 0)},
		{"admin", viaAdmin, h.hostAdmin(h.o.Member)},
	} {
		h.recordAsBefore(c.authority, c.held)
		r, err := h.records.issued(t.Context(), h.nameOf(c.authority, h.renew(h.renew(c.held))), false)
		if err != nil || r.Via != c.via {
			t.Errorf("%s: %+v, %v", c.Subject, r, err)
		}
	}
}

func TestDemotedNodeStaysWorker(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	leader := manager(h.create("web").Certificate())
	old, err := h.nodeAs(leader, "swarm-manager")
	h.check(err)
	h.recordAsBefore("web", old)
	self := h.as("web", policy.RoleNone, old)
	_, err = h.node(leader, "web", otherSwarm, old.Subject.CommonName) // another swarm demotes no node of this swarm
	h.check(err)
	_, err = h.nodeAs(self, "swarm-manager")
	h.check(err)

	_, err = h.nodeAs(leader, "swarm-worker")
	h.check(err)
	h.refuses("its previous certificate", h.renewal(old, old.key), certs.ErrPolicy)
	_, err = h.nodeAs(self, "swarm-manager")
	h.wantError("its own request", err, pkitypes.ErrNotManager)

	promoted, err := h.nodeAs(leader, "swarm-manager")
	h.check(err)
	_, err = h.nodeAs(h.as("web", policy.RoleNone, promoted), "swarm-manager")
	h.check(err)
}

// TestRenewalWithinGrant: an earlier release let a grant obtain any user's name by way of a host name.
func TestRenewalWithinGrant(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	h.create("web")
	g, _ := h.grantTo(GrantRequest{Authority: "web", To: "ci", Limits: everyHost()})
	_, err := h.Signing.Request(ctx, policy.Principal{}, g, SignRequest{Profile: "client", CSR: h.request("ann")})
	h.wantError("another user's name", err, certs.ErrLimits)

	ann := h.issue("web", "client", "ann", 0, "ann")
	name := h.nameOf("web", ann)
	r, err := h.records.issued(ctx, name, false)
	h.check(err)
	r.Via, r.Grant = "", g.ID
	h.putRow(issuedKey(name.Issuer, name.Serial), r)
	h.refuses("a name that the grant does not allow", h.renewal(ann, ann.key), certs.ErrLimits)

	renewed := h.renew(h.obtain("a.example", h.withGrant(g)))
	_, err = h.Grants.RevokeGrant(ctx, h.admin, g.ID)
	h.check(err)
	h.refuses("the renewal of a renewal", h.renewal(renewed, renewed.key), pkitypes.ErrGrantRevoked)
}

func TestCompromisedKeyIsNeverCertified(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	h.create("web")
	h.create("other")
	g, _ := h.grantTo(GrantRequest{Authority: "web", To: "ci", Limits: everyHost()})
	bad, retired, good := h.issue("web", "client", "bad", 0), h.issue("web", "client", "retired", 0), h.issue("web", "client", "good", 0)
	admin := func(r SignRequest) (*Signed, error) { return h.Signing.Sign(ctx, h.admin, r) }
	twin, err := admin(SignRequest{Authority: "other", Profile: "client", CSR: h.csr(bad.key, "twin")})
	h.check(err)
	h.revoke("web", bad, "keyCompromise")
	h.revoke("web", retired, "cessationOfOperation")

	before := h.count()
	for what, sign := range map[string]func(SignRequest) (*Signed, error){"an admin": admin, "a grant": h.withGrant(g), "ACME": h.withACME} {
		_, err := sign(SignRequest{Authority: "web", Profile: "server", CSR: h.csr(bad.key, "a.example", "a.example")})
		h.wantError(what, err, pkitypes.ErrKeyCompromised)
	}
	_, err = admin(SignRequest{Authority: "client", CSR: h.csr(bad.key, "bob")})
	h.wantError("another CA", err, pkitypes.ErrKeyCompromised)
	_, err = h.MemberCertificates.Issue(ctx, h.o.System, certs.Request{Profile: certs.AdminProfile, CommonName: "admin", Key: bad.key.Public()})
	h.wantError("a member", err, pkitypes.ErrKeyCompromised)
	h.refuses("a renewal to the key", h.renewal(good, bad.key), pkitypes.ErrKeyCompromised)
	h.refuses("a renewal from the key", h.renewal(heldOf(twin, bad.key), h.key()), pkitypes.ErrKeyCompromised)
	if after := h.count(); after != before {
		t.Errorf("%d certificates, then %d", before, after)
	}

	p, records := h.export("web")
	imported := newHouse(t)
	imported.moveIn("web", p, records)
	imported.refuses("after an import", imported.renewal(good, bad.key), pkitypes.ErrKeyCompromised)
	for _, h := range []*house{h, imported} {
		_, err = h.Renewals.Renew(ctx, h.renewal(good, retired.key))
		h.check(err)
	}
}

// TestCompromisedKeysOfEarlierReleases: their revocations have no row for the key, and fill more than a page.
func TestCompromisedKeysOfEarlierReleases(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	h.create("web")
	bad, retired, good := h.issue("web", "client", "bad", 0), h.issue("web", "client", "retired", 0), h.issue("web", "client", "good", 0)
	h.revoke("web", bad, "keyCompromise")
	h.revoke("web", retired, "")
	_, err := h.o.Core.Delete(ctx, h.o.System, &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan(compromisedKey(bad.Certificate))})
	h.check(err)
	var rows []*state.Put
	for i := range backfillPage { // they sort first, and have no record
		rows = append(rows, caspace.Put(state.RevokedKey(policy.Certificate{Issuer: "00", Serial: fmt.Sprintf("%x", i)}), fmt.Appendf(nil, `{"reason":%d}`, i%2)))
	}
	for some := range slices.Chunk(rows, scanPage) {
		_, err := h.commit(ctx, h.o.System, nil, some...)
		h.check(err)
	}
	for _, done := range []bool{false, true} {
		if h.check(h.Maintain(ctx)); h.Revoker.backfill.done != done {
			t.Fatalf("done is %v", !done)
		}
	}
	h.refuses("a compromised key", h.renewal(good, bad.key), pkitypes.ErrKeyCompromised)
	_, err = h.Renewals.Renew(ctx, h.renewal(good, retired.key))
	h.check(err)
}

// removeMember adds a member, calls with its ID, and removes the member.
func (h *house) removeMember(with func(id uint64)) {
	h.t.Helper()
	m, _, err := h.o.Core.Membership.MemberAdd(h.t.Context(), h.o.System, []string{"https://127.0.0.2:2380"}, true)
	h.check(err)
	with(m.ID)
	h.follow()
	_, err = h.o.Core.Membership.MemberRemove(h.t.Context(), h.o.System, m.ID)
	h.check(err)
	h.follow()
}

func TestRemovedMemberLosesAdminCertificate(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	own := h.hostAdmin(h.o.Member)
	var first, second, issued held
	h.removeMember(func(id uint64) {
		first = h.hostAdmin(id)
		h.recordAsBefore("admin", first)
		second = h.renew(first)
		key := h.key()
		s, err := h.Signing.Sign(ctx, h.as("admin", policy.RoleAdmin, second), SignRequest{Authority: "admin", CSR: h.csr(key, "bob")})
		h.check(err)
		issued = heldOf(s, key)
	})
	h.wantRevoked("admin", first, second)
	for _, c := range []held{first, second} {
		h.refuses("on the removed host", h.renewal(c, c.key), pkitypes.ErrRenewRevoked)
		if !h.Removals.OfRemovedHost(ctx, h.nameOf("admin", c)) {
			t.Errorf("%x is not of the removed host", c.SerialNumber)
		}
	}
	for _, c := range []held{own, issued} {
		if h.renew(c); h.Removals.OfRemovedHost(ctx, h.nameOf("admin", c)) {
			t.Errorf("%s is of the removed host", c.Subject)
		}
	}
}

func TestLastAdminIsSpared(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.issue("admin", "", "expired", time.Hour)
	revoked := h.issue("admin", "", "revoked", 0)
	h.revoke("admin", revoked, "")
	h.now = h.now.Add(2 * time.Hour)
	var last held
	var member uint64
	h.removeMember(func(id uint64) { last, member = h.hostAdmin(id), id })
	want := func(count int) {
		t.Helper()
		h.follow()
		list, err := h.Removals.SparedAdmins(t.Context())
		if err != nil || len(list) != count || count == 1 && list[0].Member != memberName(member) {
			t.Errorf("%+v, %v; want %d", list, err, count)
		}
	}
	want(1)
	renewed := h.renew(last) // is no other admin
	want(1)
	h.wantRevoked("admin", revoked)
	h.issue("admin", "", "bob", 0)
	want(0)
	h.wantRevoked("admin", revoked, last, renewed)
}

// TestRemovedAdminOfRetiredIssuer: its certificate is not accepted any more, but could be renewed.
func TestRemovedAdminOfRetiredIssuer(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	h.client("bob") // the steps wait for this holder
	old := h.hostAdmin(h.o.Member + 1)
	h.replaceAll()
	h.hostAdmin(h.o.Member)
	h.putRow([]byte(caspace.SparedAdminsRow), []SparedAdmin{{Member: memberName(h.o.Member + 1)}}) // as after a restore
	h.follow()
	h.refuses("after the rotation", h.renewal(old, old.key), pkitypes.ErrRenewRevoked)
}
