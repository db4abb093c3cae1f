package authority

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

// house is the authority of a new cluster of one, without a socket, and a clock that a test can move.
type house struct {
	*Authority
	t     testing.TB
	now   time.Time
	admin policy.Principal
}

type openSecrets struct{}

func (openSecrets) Seal(_, _ string, secret []byte) ([]byte, error) { return secret, nil }
func (openSecrets) Open(_, _ string, sealed []byte) ([]byte, error) { return sealed, nil }

func newHouse(t testing.TB) *house {
	t.Helper()
	h := &house{t: t, now: onemember.Now(), admin: policy.NewHolder("ann", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleAdmin, true)}
	h.Authority = New(Options{
		Core: onemember.Start(t), Secrets: openSecrets{}, System: policy.NewSystem("authority"), Cluster: onemember.Cluster, Member: onemember.Member,
		Now: func() time.Time { return h.now }, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler),
		Secret: func() []byte { return []byte("cluster secret") }, Endpoints: func() []string { return []string{"127.0.0.1:2378"} }, AllEndpoints: func() []string { return []string{"127.0.0.1:2378", "127.0.0.2:2378"} },
	})
	first, err := NewBootstrap(certs.Source{Now: h.now, Rand: rand.Reader}, onemember.Cluster)
	h.check(err)
	h.check(errors.Join(h.ClusterIssuers.Establish(t.Context(), first), h.ClusterIssuers.Load(t.Context())))
	return h
}

func (h *house) check(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatalf("%v (%s)", err, fault.From(err).Hint)
	}
}

// request is a signing request with a new key.
func (h *house) request(name string) []byte { return h.requestFor(name, []string{name}) }

func (h *house) requestFor(name string, hosts []string) []byte {
	h.t.Helper()
	key, err := certs.GenerateKey(rand.Reader)
	h.check(err)
	der, err := certs.NewLeafRequest(certs.Source{Now: h.now, Rand: rand.Reader}, key, certs.DN{{Name: "commonName", Value: name}}, hosts)
	h.check(err)
	return der
}

func (h *house) create(name string) *CA {
	h.t.Helper()
	n, err := h.Lifecycle.Create(h.t.Context(), h.admin, CreateRequest{Name: name, Mode: pkitypes.ModeSelfSigned})
	h.check(err)
	return n
}

func (h *house) sign(authority, name string) *x509.Certificate {
	h.t.Helper()
	s, err := h.Signing.Sign(h.t.Context(), h.admin, SignRequest{Authority: authority, Profile: "server", CSR: h.request(name)})
	h.check(err)
	return s.Chain[0]
}

// revoked are the serial numbers on an authority's list, which has to be signed by it and good now.
func (h *house) revoked(n *CA) (number int64, serials []string) {
	h.t.Helper()
	l, err := h.CRLs.GetFresh(h.t.Context(), n.Name)
	h.check(err)
	list, err := x509.ParseRevocationList(l.Whole)
	h.check(err)
	h.check(list.CheckSignatureFrom(n.Certificate()))
	if h.now.Before(list.ThisUpdate) || !h.now.Before(list.NextUpdate) {
		h.t.Errorf("the list holds from %v to %v, and it is %v", list.ThisUpdate, list.NextUpdate, h.now)
	}
	for _, e := range list.RevokedCertificateEntries {
		serials = append(serials, e.SerialNumber.Text(16))
	}
	return list.Number.Int64(), serials
}

// TestOnlyAdmins: whoever is no admin creates, certifies, revokes and sees nothing; what members are made of is issued to nobody who asks.
func TestOnlyAdmins(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	ctx := t.Context()
	for name, who := range map[string]policy.Principal{
		"nobody": {}, "a client": policy.NewHolder("bob", policy.Certificate{Issuer: "aa", Serial: "02"}, policy.RoleClient, true),
		"an agent": policy.NewHolder("n1", policy.Certificate{Issuer: "aa", Serial: "03"}, policy.RoleAgent, true),
	} {
		_, create := h.Lifecycle.Create(ctx, who, CreateRequest{Name: "own", Mode: pkitypes.ModeSelfSigned})
		_, accept := h.Lifecycle.Accept(ctx, who, "web", nil)
		_, sign := h.Signing.Sign(ctx, who, SignRequest{Authority: "web", Profile: "server", CSR: h.request("a.example")})
		_, revoke := h.Revoker.Revoke(ctx, who, RevokeRequest{Authority: "web", Serial: "01"})
		_, token := h.Joining.CreateToken(ctx, who, time.Hour)
		for what, err := range map[string]error{"create": create, "accept": accept, "sign": sign, "revoke": revoke, "token": token, "read": h.MayRead(who), "administer": h.Administer(who, policy.KeyRotate, "x", "y")} {
			if fault.From(err) == nil || fault.From(err).Kind != fault.Denied {
				t.Errorf("%s may %s: %v", name, what, err)
			}
		}
	}
	for _, role := range []string{"member", "admin"} {
		if _, err := h.Signing.Enrol(ctx, h.admin, SignRequest{Authority: role, CSR: h.request("x")}); !errors.Is(err, errNotAdmin) {
			t.Errorf("a certificate of a %s for who enrols: %v", role, err)
		}
	}
}

// TestRepeatedRequest: who asks again, having heard no answer, gets the certificate that was recorded, and only for a while.
func TestRepeatedRequest(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	r := SignRequest{Authority: "web", Profile: "server", CSR: h.request("a.example")}
	serials := map[string]bool{}
	for i, after := range []time.Duration{0, RepeatWindow / 2, 2 * RepeatWindow} {
		h.now = onemember.Now().Add(after)
		s, err := h.Signing.Sign(t.Context(), h.admin, r)
		h.check(err)
		if s.Repeated != (i == 1) {
			t.Errorf("after %v: repeated %v", after, s.Repeated)
		}
		serials[s.Chain[0].SerialNumber.Text(16)] = true
	}
	page, err := h.Describer.Index(t.Context(), "web", "", false, Search{})
	h.check(err)
	if len(serials) != 2 || len(page.Certificates) != 2 {
		t.Errorf("%d certificates, %d on record", len(serials), len(page.Certificates))
	}
	for _, c := range page.Certificates {
		if !serials[c.Serial] || c.Status != "valid" || c.By == "" {
			t.Errorf("%+v", c)
		}
	}
}

// TestRevocation: a revocation is written once, is on the next list, which everybody is told the same bytes of, and stays there.
func TestRevocation(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	web := h.create("web")
	bad, good := h.sign("web", "bad.example"), h.sign("web", "good.example")
	before, none := h.revoked(web)
	if len(none) != 0 {
		t.Errorf("revoked already: %v", none)
	}
	for i := range 2 {
		done, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", Certificate: bad, Reason: "keyCompromise"})
		h.check(err)
		if len(done) != 1 || done[0].Already != (i == 1) || done[0].Reason != "keyCompromise" {
			t.Errorf("%+v", done)
		}
		h.now = h.now.Add(time.Hour)
	}
	number, serials := h.revoked(web)
	if number <= before || len(serials) != 1 || serials[0] != bad.SerialNumber.Text(16) {
		t.Errorf("list %d after %d has %v", number, before, serials)
	}
	l, err := h.CRLs.Get(t.Context(), "web")
	h.check(err)
	var written bytes.Buffer
	h.check(l.Write(t.Context(), &written))
	if !bytes.Equal(written.Bytes(), l.Whole) || int64(written.Len()) != l.Size {
		t.Errorf("%d bytes are written of a list of %d", written.Len(), l.Size)
	}
	page, err := h.Describer.Index(t.Context(), "web", "", false, Search{})
	h.check(err)
	for _, c := range page.Certificates {
		if want := map[bool]string{true: "revoked", false: "valid"}[c.Serial == bad.SerialNumber.Text(16)]; c.Status != want {
			t.Errorf("%s is %s, want %s", c.Serial, c.Status, want)
		}
	}
	if _, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "client", Serial: good.SerialNumber.Text(16)}); fault.From(err) == nil || fault.From(err).Kind != fault.NotFound {
		t.Errorf("revoked by an authority that has not issued it: %v", err)
	}
}

// TestTokenAdmitsOneKey: a token makes one member. Its key may ask again, another one gets nothing, and nobody does when it has expired.
// TestRevokeUnrecorded: a cluster that was restored knows nothing of certificates that were issued after the backup. They are good
// still, so whoever has one can have it revoked.
func TestRevokeUnrecorded(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	web := h.create("web")
	leaf := h.sign("web", "lost.example")
	serial := leaf.SerialNumber.Text(16)
	_, err := h.o.Core.Delete(t.Context(), h.o.System, &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan(issuedKey(certs.KeyDigest(web.Certificate()), serial))})
	h.check(err)
	if _, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", Certificate: web.Certificate()}); !errors.Is(err, pkitypes.ErrNoSuchCertificate) {
		t.Errorf("the authority's own certificate: %v", err)
	}
	for _, already := range []bool{false, true} {
		done, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", Certificate: leaf})
		h.check(err)
		if len(done) != 1 || done[0].Serial != serial || done[0].Already != already {
			t.Errorf("%+v", done)
		}
	}
	if _, serials := h.revoked(web); !slices.Equal(serials, []string{serial}) {
		t.Errorf("the list has %v", serials)
	}
}

func TestForcedRecoveryExpiresJoinTokens(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	var epoch uint64
	h.o.Epoch = func() uint64 { return epoch }
	before, err := h.Joining.CreateToken(t.Context(), h.admin, time.Hour)
	h.check(err)
	epoch++
	h.wantError("a token from before the recovery", h.admit(t.Context(), before.Text()), pkitypes.ErrBadToken)
	h.wantCredentials(pkitypes.CredentialQuery{Kind: kindJoinToken})
	after, err := h.Joining.CreateToken(t.Context(), h.admin, time.Hour)
	h.check(err)
	h.check(h.admit(t.Context(), after.Text()))
}

func TestTokenAdmitsOneKey(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	join := func(token certs.Token, peer []byte) (*pkitypes.JoinResponse, error) {
		return h.Joining.Admit(t.Context(), pkitypes.JoinRequest{
			Token: token.Text(), Name: "m2", PeerURLs: []string{"https://127.0.0.2:2380"}, Hosts: []string{"m2.example"}, PeerCSR: peer, ServeCSR: h.request("m2.example"),
		})
	}
	token, err := h.Joining.CreateToken(t.Context(), h.admin, time.Hour)
	h.check(err)
	late, err := h.Joining.CreateToken(t.Context(), h.admin, time.Minute)
	h.check(err)
	key := h.request("m2.example")
	first, err := join(token, key)
	h.check(err)
	again, err := join(token, key)
	h.check(err)
	if first.Member == 0 || again.Member != first.Member || first.Cluster != onemember.Cluster {
		t.Errorf("member %x, then %x of %x", first.Member, again.Member, first.Cluster)
	}
	if _, err := join(token, h.request("m2.example")); !errors.Is(err, pkitypes.ErrBadToken) {
		t.Errorf("a second key with the same token: %v", err)
	}
	h.now = h.now.Add(2 * time.Minute)
	if _, err := join(late, h.request("m3.example")); !errors.Is(err, pkitypes.ErrBadToken) {
		t.Errorf("an expired token: %v", err)
	}
	forged, err := certs.NewToken(rand.Reader, certs.RootDigest(h.ClusterIssuers.Root()), []string{"127.0.0.1:2378"})
	h.check(err)
	if _, err := join(forged, key); !errors.Is(err, pkitypes.ErrBadToken) {
		t.Errorf("a token that nobody made: %v", err)
	}
}
