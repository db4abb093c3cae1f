package authority

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func (h *house) export(name string) (p *pkitypes.Portable, records []pkitypes.PortableRecord) {
	h.t.Helper()
	var b bytes.Buffer
	h.check(h.Mover().Export(h.t.Context(), h.admin, name, func() (io.Writer, error) { return &b, nil }))
	dec := json.NewDecoder(&b)
	h.check(dec.Decode(&p))
	for dec.More() {
		records = append(records, pkitypes.PortableRecord{})
		h.check(dec.Decode(&records[len(records)-1]))
	}
	return p, records
}

func (h *house) moveIn(name string, p *pkitypes.Portable, records []pkitypes.PortableRecord) *CA {
	h.t.Helper()
	ctx, m := h.t.Context(), h.Mover()
	i, err := m.Begin(ctx, h.admin, name, p, int64(len(records)))
	h.check(err)
	_, err = m.Add(ctx, h.admin, name, i.ID, 0, records)
	h.check(err)
	_, err = m.Finish(ctx, h.admin, name, i.ID, p)
	h.check(err)
	n, err := h.Directory.Lookup(ctx, name)
	h.check(err)
	return n
}

// TestMovesRefused: nobody but an admin moves authorities, the cluster's own do not move, and no import writes under a key that it does not have.
func TestMovesRefused(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	m := h.Mover()
	h.create("web")
	_, err := h.Lifecycle.Create(ctx, h.admin, CreateRequest{Name: "other", Mode: pkitypes.ModeInternal})
	h.check(err)
	web, _ := h.export("web")
	other, _ := h.export("other")
	i, err := m.Begin(ctx, h.admin, "web", web, 1)
	h.check(err)
	refused := func(what string, want error) func(*pkitypes.Import, error) {
		return func(_ *pkitypes.Import, err error) {
			t.Helper()
			if !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", what, err, want)
			}
		}
	}
	never := func() (io.Writer, error) { t.Error("a file was begun"); return io.Discard, nil }
	one := []pkitypes.PortableRecord{{Serial: "1", RevokedAt: h.now}}
	for _, who := range []policy.Principal{{}, policy.NewHolder("bob", policy.Certificate{Issuer: "aa", Serial: "02"}, policy.RoleClient, true)} {
		refused("begin", errNotAdmin)(m.Begin(ctx, who, "web", web, 0))
		refused("add", errNotAdmin)(m.Add(ctx, who, "web", i.ID, 0, one))
		refused("finish", errNotAdmin)(m.Finish(ctx, who, "web", i.ID, web))
		refused("export", errNotAdmin)(nil, m.Export(ctx, who, "web", never))
	}
	for _, name := range []string{"admin", "member", "root", "services"} {
		refused(name, pkitypes.ErrBadRequest)(nil, m.Export(ctx, h.admin, name, never))
	}
	mixed, admins := *web, *web
	key, err := certs.EncodeKey(h.ClusterIssuers.issuers[policy.RoleAdmin].Signer)
	h.check(err)
	mixed.Key, admins.Key, admins.Chain = other.Key, string(key), string(certs.EncodeCertificates(h.ClusterIssuers.issuers[policy.RoleAdmin].Certificate))
	refused("another's key", certs.ErrBadChain)(m.Begin(ctx, h.admin, "new", &mixed, 0))
	refused("the issuer of admins", pkitypes.ErrBadRequest)(m.Begin(ctx, h.admin, "new", &admins, 0))
	refused("one key, two names", errImport)(m.Begin(ctx, h.admin, "new", web, 0))
	refused("the name of a role", pkitypes.ErrAuthorityExists)(m.Begin(ctx, h.admin, "admin", web, 0))
	refused("another id", errImport)(m.Add(ctx, h.admin, "web", "x", 0, one))
	refused("a gap", errImport)(m.Add(ctx, h.admin, "web", i.ID, 1, one))
	foreign, own := h.sign("other", "a.example"), h.sign("web", "a.example")
	for what, r := range map[string]pkitypes.PortableRecord{
		"foreign": {Serial: foreign.SerialNumber.Text(16), DER: foreign.Raw}, "another serial": {Serial: "1", DER: own.Raw}, "empty": {Serial: "1"},
		"a path": {Serial: "../1", RevokedAt: h.now}, "removeFromCRL": {Serial: "1", RevokedAt: h.now, Reason: 8},
		"a short digest": {CompromisedKey: "ab"}, "a path as a digest": {CompromisedKey: "../" + certs.KeyDigest(own)[3:]},
		"a key and a revocation":  {CompromisedKey: certs.KeyDigest(own), Serial: "1", RevokedAt: h.now},
		"a key and a certificate": {CompromisedKey: certs.KeyDigest(own), DER: own.Raw},
	} {
		refused(what, pkitypes.ErrBadRequest)(m.Add(ctx, h.admin, "web", i.ID, 0, []pkitypes.PortableRecord{r}))
	}
	_, err = m.Add(ctx, h.admin, "web", i.ID, 0, one)
	h.check(err)
	refused("another authority at the end", errImport)(m.Finish(ctx, h.admin, "web", i.ID, other))
	h.issue("web", "client", "x", 0)
	for _, to := range []pkitypes.Phase{pkitypes.Staged, pkitypes.Applied, pkitypes.Idle} {
		_, err = h.NamedRotation.Rotate(ctx, h.admin, pkitypes.RotationStep{Name: "web", To: to})
		h.check(err)
	}
	refused("a key that was replaced", errImport)(m.Begin(ctx, h.admin, "new", web, 0))
	elsewhere := newHouse(t)
	elsewhere.create("web")
	refused("a name in use", pkitypes.ErrAuthorityExists)(elsewhere.Mover().Begin(ctx, h.admin, "web", web, 0))
}

// TestImportInterrupted: until the last record has come there is no authority and no list, and steps that are repeated count once.
func TestImportInterrupted(t *testing.T) {
	t.Parallel()
	from, h, ctx := newHouse(t), newHouse(t), t.Context()
	from.create("web")
	p, _ := from.export("web")
	p.ListNumber = 4095
	records := []pkitypes.PortableRecord{{Serial: "00", RevokedAt: h.now}, {Serial: "0A", NotAfter: h.now}, {Serial: "0b", NotAfter: h.now}, {Serial: "B", NotAfter: h.now, RevokedAt: h.now}}
	m := h.Mover()
	i, err := m.Begin(ctx, h.admin, "web", p, 4)
	h.check(err)
	for range 2 {
		_, err = m.Add(ctx, h.admin, "web", i.ID, 0, records[:2])
		h.check(err)
	}
	if _, err := m.Finish(ctx, h.admin, "web", i.ID, p); !errors.Is(err, errImport) {
		t.Errorf("half of an import ends: %v", err)
	}
	h.check(h.Maintain(ctx))
	if _, err := h.CRLs.GetFresh(ctx, "web"); !errors.Is(err, pkitypes.ErrNoSuchAuthority) || !strings.Contains(fault.From(err).Hint, "import") {
		t.Errorf("the list of half an authority: %v", err)
	}
	n := h.moveIn("web", p, records)
	if number, serials := h.revoked(n); number != 4096 || !slices.Equal(serials, []string{"0", "b"}) {
		t.Errorf("list %d: %v", number, serials)
	}
	if _, err := h.Revoker.Revoke(ctx, h.admin, RevokeRequest{Authority: "web", Serial: "10"}); !errors.Is(err, pkitypes.ErrNoSuchCertificate) {
		t.Errorf("10 was taken for 0A: %v", err)
	}
	_, err = m.Begin(ctx, h.admin, "web", p, 1)
	h.check(err)
	if info, err := h.Describer.Describe(ctx, n); err != nil || info.Importing == nil {
		t.Errorf("an import that adds is not shown: %v", err)
	}
}

// TestCopyRevivesNothing: a copy takes back no revocation, keeps renewed certificates together, and does not let ended ones come back.
func TestCopyRevivesNothing(t *testing.T) {
	t.Parallel()
	from, h, ctx := newHouse(t), newHouse(t), t.Context()
	inner, err := from.Lifecycle.Create(ctx, from.admin, CreateRequest{Name: "web", Mode: pkitypes.ModeInternal})
	from.check(err)
	ended := from.issue("web", "client", "ended", 0)
	from.now = from.now.Add(100 * 24 * time.Hour)
	h.now = from.now
	first := from.issue("web", "client", "a", 0)
	second := from.renew(first)
	p, records := from.export("web")
	n := h.moveIn("web", p, records)
	if n.Mode != pkitypes.ModeExternal || !n.trustAnchor().Equal(inner.trustAnchor()) {
		t.Errorf("its mode is %s, or its ca.pem has changed", n.Mode)
	}
	h.refuses("ended", h.renewal(ended, ended.key), certs.ErrPolicy)
	third := h.renew(second)
	h.moveIn("web", p, []pkitypes.PortableRecord{{Serial: first.SerialNumber.Text(16), RevokedAt: h.now, Reason: 1}})
	h.moveIn("web", p, records)
	for i, c := range []held{first, second, third} {
		if s, err := h.Responder.Status(ctx, n, c.SerialNumber); err != nil || s.RevokedAt.IsZero() {
			t.Errorf("certificate %d of the line is good: %v", i, err)
		}
	}
	_, err = h.Lifecycle.Disable(ctx, h.admin, "web", false)
	h.check(err)
	p, records = h.export("web")
	last := newHouse(t)
	last.now = h.now
	n = last.moveIn("web", p, records)
	if _, serials := last.revoked(n); n.Ended == nil || len(serials) != 3 {
		t.Errorf("ended at %v, revoked %v", n.Ended, serials)
	}
}

// TestImportRevokesWholeChain revokes each certificate of a chain, of which the importing cluster knows
// at most the first, and imports the records in several orders.
func TestImportRevokesWholeChain(t *testing.T) {
	t.Parallel()
	from := newHouse(t)
	from.create("web")
	chain := []held{from.issue("web", "client", "a", 0)}
	p, known := from.export("web")
	for range 2 {
		chain = append(chain, from.renew(chain[len(chain)-1]))
	}
	_, exported := from.export("web")
	reversed := slices.Clone(exported)
	slices.Reverse(reversed)
	for _, how := range []string{"revoked here", "superseded here", "CRL first", "CRL last"} {
		for i, c := range chain {
			for variant := range 8 {
				t.Run(fmt.Sprintf("%s/%d/%d", how, i, variant), func(t *testing.T) {
					t.Parallel()
					h, records, want := newHouse(t), exported, chain
					h.now = from.now
					if variant&1 != 0 {
						records = reversed
					}
					if h.moveIn("web", p, nil); variant&2 != 0 {
						h.moveIn("web", p, known)
					}
					crl := []pkitypes.PortableRecord{{Serial: c.SerialNumber.Text(16), RevokedAt: h.now}}
					switch r := (RevokeRequest{Authority: "web", Certificate: c.Certificate}); how {
					case "CRL first":
						records = slices.Concat(crl, records)
					case "CRL last":
						records = slices.Concat(records, crl)
					case "superseded here":
						r.Reason, want = "superseded", []held{c}
						fallthrough
					default:
						_, err := h.Revoker.Revoke(t.Context(), h.admin, r)
						h.check(err)
					}
					for batch := range slices.Chunk(records, max(1, len(records)*(variant&4))) {
						h.moveIn("web", p, batch)
					}
					h.wantRevoked("web", want...)
				})
			}
		}
	}
}

func TestImportedCRLBlocksCompromisedKey(t *testing.T) {
	t.Parallel()
	for _, sameBatch := range []bool{false, true} {
		from, h := newHouse(t), newHouse(t)
		from.create("web")
		leaked, other := from.issue("web", "client", "a", 0), from.sign("web", "b.example")
		h.now = from.now
		p, records := from.export("web")
		blocked := []*x509.Certificate{leaked.Certificate}
		if !sameBatch {
			h.moveIn("web", p, records)
			renewed, err := h.Renewals.Renew(t.Context(), h.renewal(leaked, h.key()))
			h.check(err)
			records, blocked = nil, append(blocked, renewed.Chain[0])
		}
		h.moveIn("web", p, append(records,
			pkitypes.PortableRecord{Serial: leaked.SerialNumber.Text(16), RevokedAt: h.now, Reason: reasonCompromised},
			pkitypes.PortableRecord{Serial: other.SerialNumber.Text(16), RevokedAt: h.now}))
		for _, c := range blocked {
			h.wantError("a key of the chain", h.records.refuseCompromised(t.Context(), c), pkitypes.ErrKeyCompromised)
		}
		h.check(h.records.refuseCompromised(t.Context(), other))
	}
}

func TestExportKeepsBlockedKeys(t *testing.T) {
	t.Parallel()
	from, h, last := newHouse(t), newHouse(t), newHouse(t)
	from.create("web")
	expired := from.issue("web", "client", "a", 0)
	from.now = expired.NotAfter.Add(time.Hour)
	superseded, other := from.issue("web", "client", "a", 0), from.issue("web", "client", "b", 0)
	from.revoke("web", superseded, "superseded")
	_, err := from.Revoker.Revoke(t.Context(), from.admin, RevokeRequest{Authority: "web", CommonName: "a", Reason: "keyCompromise"})
	from.check(err)
	from.create("vpn")
	foreign, bare, unrecorded := from.issue("vpn", "client", "c", 0), from.issue("web", "client", "d", 0), from.issue("web", "client", "e", 0)
	from.revoke("vpn", foreign, "keyCompromise")
	h.now, last.now = from.now, from.now
	p, records := from.export("web")
	records = slices.DeleteFunc(records, func(r pkitypes.PortableRecord) bool { return bytes.Equal(r.DER, unrecorded.Raw) })
	r := &records[slices.IndexFunc(records, func(r pkitypes.PortableRecord) bool { return bytes.Equal(r.DER, bare.Raw) })]
	r.DER, r.NotAfter = nil, bare.NotAfter
	h.moveIn("web", p, records)
	for _, c := range []held{bare, unrecorded} {
		_, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", Certificate: c.Certificate, Reason: "keyCompromise"})
		h.check(err)
	}
	p, records = h.export("web")
	last.moveIn("web", p, records)
	for _, c := range []held{expired, superseded, foreign, bare, unrecorded} {
		last.wantError(c.Subject.CommonName, last.records.refuseCompromised(t.Context(), c.Certificate), pkitypes.ErrKeyCompromised)
	}
	last.check(last.records.refuseCompromised(t.Context(), other.Certificate))
}

// TestStrongestReasonDecides revokes a certificate twice, each time by serial number, by name or
// with an imported CRL. Its renewal has a new key, and is imported before or after the revocations.
func TestStrongestReasonDecides(t *testing.T) {
	t.Parallel()
	from := newHouse(t)
	from.create("web")
	chain, exports := []held{from.issue("web", "client", "a", 0)}, [][]pkitypes.PortableRecord{}
	p, records := from.export("web")
	for range 2 {
		old, key := chain[len(chain)-1], from.key()
		renewed, err := from.Renewals.Renew(t.Context(), from.renewal(old, key))
		from.check(err)
		old.Certificate, old.key = renewed.Chain[0], key
		chain, exports = append(chain, old), append(exports, records)
		_, records = from.export("web")
	}
	exports = append(exports, records)
	type revocation struct {
		by     string
		reason int
	}
	kinds := []revocation{
		{"serial", reasonSuperseded}, {"serial", 0}, {"serial", reasonCompromised},
		{"crl", reasonSuperseded}, {"crl", 0}, {"crl", reasonCompromised},
		{"name", 0}, {"name", reasonCompromised},
	}
	for variant := range 8 * len(kinds) * len(kinds) {
		steps := []revocation{kinds[variant/8%len(kinds)], kinds[variant/8/len(kinds)]}
		both := []int{steps[0].reason, steps[1].reason}
		at, known := variant&1, variant>>1&1 // the revoked certificate; 1 if its renewal is imported first
		t.Run(fmt.Sprintf("%v/%d", steps, variant%8), func(t *testing.T) {
			t.Parallel()
			h, leaked, renewal := newHouse(t), chain[at], chain[at+1]
			h.now = from.now
			h.moveIn("web", p, exports[at+known])
			for _, step := range steps {
				switch step.by {
				case "serial":
					h.revoke("web", leaked, certs.Reasons()[step.reason])
				case "crl":
					h.moveIn("web", p, []pkitypes.PortableRecord{{Serial: leaked.SerialNumber.Text(16), RevokedAt: h.now, Reason: step.reason}})
				case "name":
					_, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", CommonName: "a", Reason: certs.Reasons()[step.reason]})
					h.check(err)
				}
			}
			last := slices.Clone(exports[at+1])
			if variant&4 != 0 {
				slices.Reverse(last)
			}
			h.moveIn("web", p, last)
			if both[0] == reasonSuperseded && both[1] == reasonSuperseded {
				h.wantRevoked("web", leaked)
			} else {
				h.wantRevoked("web", chain[:at+2]...)
			}
			for _, c := range []held{leaked, renewal} {
				if err := h.records.refuseCompromised(t.Context(), c.Certificate); (err != nil) != slices.Contains(both, reasonCompromised) {
					t.Errorf("the key of %x: %v", c.SerialNumber, err)
				}
			}
		})
	}
}

func TestCompromiseBlocksKeysOfRevokedPredecessors(t *testing.T) {
	t.Parallel()
	from, h := newHouse(t), newHouse(t)
	from.create("web")
	first := from.issue("web", "client", "a", 0)
	renewed, err := from.Renewals.Renew(t.Context(), from.renewal(first, from.key()))
	from.check(err)
	from.revoke("web", first, "superseded")
	p, records := from.export("web")
	serial := renewed.Chain[0].SerialNumber.Text(16)
	done, err := from.Revoker.Revoke(t.Context(), from.admin, RevokeRequest{Authority: "web", Serial: serial, Reason: "keyCompromise"})
	from.check(err)
	if len(done) != 2 || done[0].Already || done[1].Reason != "superseded" || !done[1].KeyBlocked {
		t.Errorf("revoked %+v", done)
	}
	h.now = from.now
	h.moveIn("web", p, append(records, pkitypes.PortableRecord{Serial: serial, RevokedAt: h.now, Reason: reasonCompromised}))
	from.wantError("revoked", from.records.refuseCompromised(t.Context(), first.Certificate), pkitypes.ErrKeyCompromised)
	h.wantError("imported", h.records.refuseCompromised(t.Context(), first.Certificate), pkitypes.ErrKeyCompromised)
}

func TestCompromiseOfRecordWithoutCertificate(t *testing.T) {
	t.Parallel()
	from, h := newHouse(t), newHouse(t)
	from.create("web")
	leaked := from.sign("web", "a.example")
	p, _ := from.export("web")
	serial := leaked.SerialNumber.Text(16)
	h.moveIn("web", p, []pkitypes.PortableRecord{{Serial: serial, NotAfter: leaked.NotAfter}})
	for _, r := range []RevokeRequest{{Serial: serial}, {Certificate: leaked}} {
		r.Authority, r.Reason = "web", "keyCompromise"
		done, err := h.Revoker.Revoke(t.Context(), h.admin, r)
		h.check(err)
		blocked := h.records.refuseCompromised(t.Context(), leaked) != nil
		if want := r.Certificate != nil; blocked != want || len(done) != 1 || done[0].KeyUnknown == want {
			t.Errorf("with the certificate: %v; the key is blocked: %v; the revocation reports %+v", want, blocked, done)
		}
	}
}

func TestImportedCertificateIsRevokedWithItsGrant(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	g, _ := h.grantTo(GrantRequest{Authority: "web", To: "ci", Limits: certs.Limits{Hosts: []string{"*.example"}, Profiles: []string{"server"}}})
	c := h.obtain("a.example", h.withGrant(g))
	p, records := h.export("web")
	name := h.nameOf("web", c)
	for _, key := range [][]byte{issuedKey(name.Issuer, name.Serial), grantedKey(g.ID, name)} { // as a restore would
		_, err := h.o.Core.Delete(t.Context(), h.o.System, &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan(key)})
		h.check(err)
	}
	h.moveIn("web", p, records)
	_, err := h.Grants.RevokeGrant(t.Context(), h.admin, g.ID)
	h.check(err)
	_, err = h.Revoker.RevokeGranted(t.Context(), h.admin, g.ID, "", "")
	h.check(err)
	h.wantRevoked("web", c)
}

// FuzzImportedRecord: a record is refused with a reason, or has nothing in it that would break a list.
func FuzzImportedRecord(f *testing.F) {
	src := certs.Source{Now: time.Unix(1e9, 0), Rand: rand.Reader}
	own, err := NewBootstrap(src, 1)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(own.Issuers[0].Certificate.Raw, own.Issuers[0].Certificate.SerialNumber.Bytes(), "")
	f.Add([]byte{}, []byte{1}, "/CN=a\nb")
	b := &importBatch{base: &base{o: Options{Now: func() time.Time { return src.Now }}}, own: own.Root, count: new(pkitypes.Import)}
	f.Fuzz(func(t *testing.T, der, serial []byte, dn string) {
		fuzztest.Limit(t, len(der)+len(serial)+len(dn))
		r, err := b.record(policy.Certificate{Serial: new(big.Int).SetBytes(serial).Text(16)}, &pkitypes.PortableRecord{DER: append([]byte(nil), der...), DN: dn, Renewable: true})
		if err != nil && !errors.Is(err, pkitypes.ErrBadRequest) || err == nil && (*r.Renewable || strings.ContainsAny(r.DN, "\t\n\x1b")) {
			t.Errorf("%+v, %v", r, err)
		}
	})
}

// TestImportedKeyIsKept: no records do not mean no holders, so an imported key goes only when an admin says so. Its successor is like any other.
func TestImportedKeyIsKept(t *testing.T) {
	t.Parallel()
	from, h, ctx := newHouse(t), newHouse(t), t.Context()
	from.create("web")
	p, _ := from.export("web")
	h.moveIn("web", p, nil)
	for _, step := range []struct{ to, want pkitypes.Phase }{{pkitypes.Staged, pkitypes.Staged}, {pkitypes.Applied, pkitypes.Applied}, {pkitypes.Idle, pkitypes.Idle}, {pkitypes.Staged, pkitypes.Applied}} {
		_, err := h.NamedRotation.Rotate(ctx, h.admin, pkitypes.RotationStep{Name: "web", To: step.to})
		h.check(err)
		n, err := h.Directory.Lookup(ctx, "web")
		h.check(err)
		h.check(h.NamedRotation.advanceNamed(ctx, n))
		if r, err := h.NamedRotation.RotationOf(ctx, "web"); err != nil || r.Phase != step.want {
			t.Fatalf("after the step to %q: %+v, %v, want %q", step.to, r, err, step.want)
		}
	}
}

// FuzzImportedAnchor checks that an import accepts only a trust anchor with the CA's own key.
func FuzzImportedAnchor(f *testing.F) {
	h := newHouse(f)
	own, err := NewBootstrap(certs.Source{Now: h.now, Rand: rand.Reader}, 1)
	h.check(err)
	f.Add(own.Root.Raw)
	f.Add(own.Root.Raw[:40])
	f.Add(own.Issuers[0].Certificate.Raw)
	f.Fuzz(func(t *testing.T, der []byte) {
		fuzztest.Limit(t, len(der))
		r, err := h.Mover().record(t.Context(), h.admin, &pkitypes.Portable{Anchor: der}, []*x509.Certificate{own.Root}, nil)
		if err != nil && (!errors.Is(err, pkitypes.ErrBadRequest) || bytes.Equal(der, own.Root.Raw)) {
			t.Errorf("%x: %v", der, err)
		}
		if err == nil && r.Anchor != nil && !bytes.Contains(r.Anchor, own.Root.RawSubjectPublicKeyInfo) {
			t.Errorf("the trust anchor %x has another key", r.Anchor)
		}
	})
}
