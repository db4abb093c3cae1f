package authority

import (
	"bytes"
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ocsp"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// rotateUnattended stages a new root, and lets the cluster take the other steps.
func (h *house) rotateUnattended() *pkitypes.Rotation {
	h.t.Helper()
	h.o.KeepRootKey = func([]byte) error { return nil }
	_, err := h.ClusterRotation.Stage(h.t.Context(), h.admin, false)
	h.check(err)
	for range 4 {
		h.follow()
	}
	return h.phase(pkitypes.Idle)
}

// wantPrevious checks the root of the public port's previous certificate; nil: there is none.
func (h *house) wantPrevious(root *x509.Certificate) {
	h.t.Helper()
	chain, err := h.MemberCertificates.IssuePrevious(h.t.Context(), certs.Request{CommonName: "m1", Hosts: []string{"m1.example"}, Key: h.key().Public()})
	if root == nil {
		if !errors.Is(err, pkitypes.ErrConcurrentChange) || h.ClusterIssuers.PreviousIssuer() != nil || len(h.ClusterIssuers.PublicRoots()) != len(h.ClusterIssuers.Roots()) {
			h.t.Errorf("a previous root is served: %v", err)
		}
		return
	}
	h.check(err)
	o := x509.VerifyOptions{DNSName: "m1.example", Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: h.now}
	o.Roots.AddCert(root)
	o.Intermediates.AddCert(chain[1])
	if _, err := chain[0].Verify(o); err != nil || !chain[1].Equal(h.ClusterIssuers.PreviousIssuer()) || !slices.ContainsFunc(h.ClusterIssuers.PublicRoots(), root.Equal) {
		h.t.Errorf("the previous root is not served: %v", err)
	}
}

// wantKeysGone checks that the issuers of the first generations have no keys any more.
func (h *house) wantKeysGone(generations int) {
	h.t.Helper()
	for n := range generations {
		for _, name := range Roles() {
			if key, err := h.row(h.t.Context(), secretKey("issuer/"+name+numbered(n))); err != nil || key != nil {
				h.t.Errorf("the key of %s%s is left: %v", name, numbered(n), err)
			}
		}
	}
}

func TestPreviousRootNeedsClients(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	if r := h.rotateUnattended(); r.PreviousServed || len(r.Clients) > 0 {
		t.Errorf("%+v", r)
	}
	h.wantPrevious(nil)
	h.wantKeysGone(1)
}

func TestPreviousRootIsServedUntilFinish(t *testing.T) {
	t.Parallel()
	for kind, serve := range map[string]func(*house){
		"EST": func(h *house) {
			h.check(h.EST.ChangeEST(h.t.Context(), h.admin, "web", pkitypes.ESTSettings{On: true}))
		},
		"cfssl": func(h *house) { h.grantTo(GrantRequest{Authority: "web", To: "ci", CFSSL: true}) },
		"ACME": func(h *house) {
			h.o.ACMEClients = func(context.Context) ([]string, error) { return []string{"ACME clients of web"}, nil }
		},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			h := newHouse(t)
			h.create("web")
			serve(h)
			first := h.ClusterIssuers.Root()
			for range 2 { // the clients still have the first root
				if r := h.rotateUnattended(); !r.PreviousServed || len(r.Clients) != 1 || !strings.HasPrefix(r.Clients[0], kind) {
					t.Errorf("%+v", r)
				}
				h.wantPrevious(first)
				if h.ClusterIssuers.Trusted().Other != nil || slices.ContainsFunc(h.ClusterIssuers.Roots(), first.Equal) {
					t.Error("the previous root verifies clients")
				}
			}
			_, err := h.ClusterRotation.Finish(t.Context(), h.admin)
			h.check(err)
			h.follow()
			h.wantPrevious(nil)
			h.wantKeysGone(2)
			_, err = h.ClusterRotation.Finish(t.Context(), h.admin)
			h.wantError("finishing twice", err, pkitypes.ErrNotRotating)
		})
	}
}

func TestPreviousRootInLaterRotation(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	h.create("web")
	h.check(h.EST.ChangeEST(ctx, h.admin, "web", pkitypes.ESTSettings{On: true}))
	first := h.ClusterIssuers.Root()
	h.rotateUnattended()
	h.client("bob") // the steps wait for this holder
	stage := func(ctx context.Context, who policy.Principal) (*pkitypes.Rotation, error) {
		return h.ClusterRotation.Stage(ctx, who, false)
	}
	for _, step := range []func(context.Context, policy.Principal) (*pkitypes.Rotation, error){stage, h.ClusterRotation.Cancel, stage, h.ClusterRotation.Apply, h.ClusterRotation.Finish} {
		h.wantPrevious(first)
		_, err := step(ctx, h.admin)
		h.check(err)
		h.follow()
	}
	h.wantPrevious(nil)
	h.wantKeysGone(2)
}

func TestExposureAtPublicPort(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	h.create("web")
	g, _ := h.grantTo(GrantRequest{Authority: "web", To: "ci", CFSSL: true})
	h.grantTo(GrantRequest{Authority: "web", To: "only a hash is stored"})
	h.removeMember(func(id uint64) {
		_, err := h.MemberCertificates.issueTo(ctx, h.o.System, id, certs.Request{Profile: certs.ServerProfile, Hosts: []string{"gone"}, Key: h.key().Public()})
		h.check(err)
	})
	want := func(public bool, credentials ...string) {
		t.Helper()
		if e, err := h.Removals.ExposedKeys(ctx); err != nil || e == nil || e.Public != public || !slices.Equal(e.Credentials, credentials) {
			t.Errorf("%+v, %v; want %v and %q", e, err, public, credentials)
		}
	}
	want(false, "grant/"+g.ID)
	h.rotateUnattended()
	want(true, "grant/"+g.ID)
	_, err := h.Grants.RevokeGrant(ctx, h.admin, g.ID)
	h.check(err)
	want(true)
	_, err = h.ClusterRotation.Finish(ctx, h.admin)
	h.check(err)
	h.follow()
	want(false)
}

// report is the check-in of a host that has stored what its CA publishes now.
func (h *house) report(authority string, c held) pkitypes.CheckIn {
	h.t.Helper()
	trust, err := h.Describer.Trust(h.t.Context(), authority)
	h.check(err)
	nonce, err := h.Renewals.RenewalNonce()
	h.check(err)
	proof, err := certs.SignRenewal(h.o.Rand, c.key, c.Certificate, trust.Digest(), nonce)
	h.check(err)
	return pkitypes.CheckIn{Certificate: c.Raw, Trusted: trust.Digest(), Nonce: nonce, Proof: proof}
}

func (h *house) checkIn(authority string, c held) {
	h.t.Helper()
	h.check(h.Hosts.CheckIn(h.t.Context(), h.report(authority, c), "192.0.2.1"))
}

// wantBehind checks the hosts that a CA's rotation waits for, each as "SUBJECT: what it lacks".
func (h *house) wantBehind(authority string, want ...string) {
	h.t.Helper()
	var r pkitypes.Rotation
	h.check(h.Hosts.AddHosts(h.t.Context(), authority, &r))
	var got []string
	for _, host := range r.Hosts {
		got = append(got, host.Subject+": "+host.Lacks)
	}
	if slices.Sort(got); !slices.Equal(got, want) || r.HostsBehind != len(want) {
		h.t.Errorf("%d hosts are behind %s: %q, want %q", r.HostsBehind, authority, got, want)
	}
}

func TestCheckInRefused(t *testing.T) {
	t.Parallel()
	h, elsewhere := newHouse(t), newHouse(t)
	good, revoked := h.issue("client", "", "good", 0), h.issue("client", "", "revoked", 0)
	h.revoke("client", revoked, "")
	changed, short, stale := h.report("client", good), h.report("client", good), h.report("client", good)
	changed.Trusted[0] ^= 1
	short.Trusted, stale.Nonce = short.Trusted[1:], nil
	for what, c := range map[string]struct {
		pkitypes.CheckIn
		want error
	}{
		"another key":           {h.report("client", held{good.Certificate, h.key()}), certs.ErrNoProof},
		"a changed digest":      {changed, certs.ErrNoProof},
		"a short digest":        {short, pkitypes.ErrBadRequest},
		"no nonce":              {stale, pkitypes.ErrStaleNonce},
		"a revoked certificate": {h.report("client", revoked), pkitypes.ErrRenewRevoked},
		"another cluster":       {h.report("client", elsewhere.issue("client", "", "good", 0)), pkitypes.ErrUnknownIssuer},
	} {
		h.wantError(what, h.Hosts.CheckIn(t.Context(), c.CheckIn, "192.0.2.1"), c.want)
	}
	h.create("web")
	h.replaceAll()
	h.wantBehind(rootName) // no report was stored
}

func TestHostsInRotationOfNamedCA(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	h.create("other")
	a, b := h.issue("web", "client", "a", 0), h.issue("web", "client", "b", 0)
	h.checkIn("web", a)
	h.checkIn("web", b)
	h.checkIn("other", h.issue("other", "client", "c", 0))
	h.wantBehind("web")
	h.replace("web", pkitypes.Staged)
	h.wantBehind("web", "/CN=a: the current ca.pem", "/CN=b: the current ca.pem")
	h.wantBehind("other")
	h.checkIn("web", a)
	h.revoke("web", b, "")
	h.wantBehind("web")
	h.replace("web", pkitypes.Applied)
	h.checkIn("web", a)
	h.wantBehind("web", "/CN=a: a certificate of the current key")
	h.checkIn("web", h.renew(a))
	h.wantBehind("web")
}

func TestHostsInRotationOfRoot(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.o.KeepRootKey = func([]byte) error { return nil }
	h.create("web")
	hosts := map[string]held{"web": h.issue("web", "client", "a", 0), "client": h.issue("client", "", "b", 0)}
	checkIn := func() {
		for authority, c := range hosts {
			h.checkIn(authority, c)
		}
	}
	checkIn()
	h.wantBehind(rootName)
	_, err := h.ClusterRotation.Stage(t.Context(), h.admin, false)
	h.check(err)
	h.follow()
	h.wantBehind(rootName, "/CN=a: the cluster's current roots", "/CN=b: the cluster's current roots")
	checkIn()
	h.wantBehind(rootName)
	_, err = h.ClusterRotation.Apply(t.Context(), h.admin)
	h.check(err)
	h.follow()
	checkIn()
	h.wantBehind(rootName, "/CN=b: a certificate of the current key")
	h.now = h.now.Add(hostReportTTL + time.Second)
	h.wantBehind(rootName)
}

// atPublicPort makes a request as the public port does, and returns its audit events.
func (h *house) atPublicPort(request func(context.Context) error) (events []PublicRefusal, err error) {
	h.o.Refused = func(r PublicRefusal) { events = append(events, r) }
	ctx := WithPublicRequest(h.t.Context())
	err = request(ctx)
	h.AuditPublicRefusal(ctx, "action", "192.0.2.1:1", err)
	return events, err
}

func (h *house) renewing(c held) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := h.Renewals.Renew(ctx, h.renewal(c, c.key))
		return err
	}
}

func (h *house) asking(token certs.Token, csr []byte) func(context.Context) error {
	return func(ctx context.Context) error {
		g, err := h.Grants.GrantOfToken(ctx, token)
		if err == nil {
			_, err = h.Signing.Request(ctx, policy.Principal{}, g, SignRequest{Profile: "server", CSR: csr})
		}
		return err
	}
}

func TestPublicRefusalsAreAudited(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	good, revoked := h.issue("web", "client", "good", 0), h.issue("web", "client", "revoked", 0)
	h.revoke("web", revoked, "")
	g, token := h.grantTo(GrantRequest{Authority: "web", To: "ci", Limits: certs.Limits{Hosts: []string{"a.example"}}})
	join, err := h.Joining.CreateToken(t.Context(), h.admin, time.Hour)
	h.check(err)
	h.check(h.Joining.RevokeToken(t.Context(), h.admin, memberName(join.ID)))
	joining := func(token string) func(context.Context) error {
		return func(ctx context.Context) error { return h.admit(ctx, token) }
	}
	for what, c := range map[string]struct {
		request            func(context.Context) error
		shown, certificate string
		proven             bool
	}{
		"a revoked certificate":  {h.renewing(revoked), revoked.SerialNumber.Text(16), nameText(h.nameOf("web", revoked)), true},
		"another key":            {h.renewing(held{good.Certificate, h.key()}), good.SerialNumber.Text(16), "", false},
		"a foreign certificate":  {h.renewing(newHouse(t).issue("client", "", "eve", 0)), `"eve"`, "", false},
		"a name beyond a grant":  {h.asking(token, h.request("b.example")), g.ID, "", true},
		"a malformed CSR":        {h.asking(token, []byte("x")), g.ID, "", true},
		"a token without secret": {h.asking(certs.Token{ID: token.ID}, nil), g.ID, "", false},
		"a revoked join token":   {joining(join.Text()), memberName(join.ID), "", true},
		"a malformed join token": {joining("secret"), "malformed join token", "", false},
		"an unknown cfssl key": {func(ctx context.Context) error {
			_, err := h.Grants.GrantOfKey(ctx, func([]byte) bool { return false })
			return err
		}, "cfssl", "", false},
	} {
		events, err := h.atPublicPort(c.request)
		if len(events) != 1 {
			t.Errorf("%s: %+v after %v", what, events, err)
			continue
		}
		e := events[0]
		if !strings.Contains(e.Credential, c.shown) || e.Certificate != c.certificate || e.Proven != c.proven || e.Reason == "" || e.Remote == "" || e.Action == "" {
			t.Errorf("%s: %+v", what, e)
		}
		if strings.Contains(e.Credential, token.Text()) || strings.Contains(e.Credential, join.Text()) {
			t.Errorf("%s: the audit event contains a secret", what)
		}
	}
	for _, request := range []func(context.Context) error{h.renewing(good), h.asking(token, h.request("a.example"))} {
		if events, err := h.atPublicPort(request); err != nil || len(events) > 0 {
			t.Errorf("%+v, %v", events, err)
		}
	}
}

func (h *house) admit(ctx context.Context, token string) error {
	_, err := h.Joining.Admit(ctx, pkitypes.JoinRequest{
		Token: token, Name: "m2", PeerURLs: []string{"https://127.0.0.2:2380"}, Hosts: []string{"m2.example"}, PeerCSR: h.request("m2.example"), ServeCSR: h.request("m2.example"),
	})
	return err
}

func TestNoCertificatesAfterFailover(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	h.check(h.EST.ChangeEST(t.Context(), h.admin, "web", pkitypes.ESTSettings{On: true}))
	c := h.issue("web", "server", "a.example", 0, "a.example")
	_, token := h.grantTo(GrantRequest{Authority: "web", To: "ci", Limits: everyHost()})
	requests := map[string]func(context.Context) error{
		"renew": h.renewing(c), "grant": h.asking(token, h.request("b.example")),
		"EST": func(ctx context.Context) error {
			_, err := h.EST.RenewPresented(ctx, "web", c.Certificate, h.csr(c.key, ""))
			return err
		},
		"ACME": func(ctx context.Context) error {
			_, err := h.Signing.Enrol(ctx, policy.NewSystem(ACMEAccount+"1"), SignRequest{Authority: "web", Profile: "server", CSR: h.request("c.example")})
			return err
		},
	}
	for _, step := range []struct {
		to   state.SetReadOnly
		want error
	}{{state.SetReadOnly{On: true, Successor: "the standby"}, pkitypes.ErrTakenOver}, {state.SetReadOnly{}, nil}, {state.SetReadOnly{On: true}, nil}} {
		current, err := h.o.Core.ReadOnly(t.Context(), h.admin, 0)
		if err == nil && step.to.On {
			_, err = h.o.Core.MakeReadOnly(t.Context(), h.admin, 0, step.to.Successor)
		} else if err == nil {
			_, err = h.o.Core.MakeWritable(t.Context(), h.admin, 0, *current)
		}
		h.check(err)
		for what, request := range requests {
			_, err := h.atPublicPort(request)
			h.wantError(what, err, step.want)
		}
		if trust, err := h.Describer.Trust(t.Context(), "web"); err != nil || trust.TakenOver != (step.want != nil) {
			t.Errorf("%+v, %v", trust, err)
		}
	}
}

func TestOCSPNonce(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	nonce, err := asn1.Marshal(bytes.Repeat([]byte{7}, 32))
	h.check(err)
	for kind, mode := range map[string]pkitypes.Mode{"p256": pkitypes.ModeInternal, "p384": pkitypes.ModeSelfSigned, "p521": pkitypes.ModeSelfSigned, "rsa2048": pkitypes.ModeSelfSigned} {
		n, err := h.Lifecycle.Create(ctx, h.admin, CreateRequest{Name: kind, Mode: mode, KeyKind: kind})
		h.check(err)
		for _, nonce := range [][]byte{nil, nonce} {
			der, err := h.Responder.SignStatus(ctx, n, ocsp.Response{Status: ocsp.Revoked, SerialNumber: big.NewInt(9), ThisUpdate: h.now, RevokedAt: h.now}, nonce)
			h.check(err)
			r, err := ocsp.ParseResponse(der, n.Certificate())
			h.check(err)
			h.check(r.CheckSignatureFrom(n.Certificate()))
			var data struct { // x/crypto/ocsp reads only the extensions of single responses
				Responder, Produced, Responses asn1.RawValue
				Extensions                     []pkix.Extension `asn1:"explicit,tag:1,optional"`
			}
			_, err = asn1.Unmarshal(r.TBSResponseData, &data)
			h.check(err)
			var got []byte
			if len(data.Extensions) == 1 && data.Extensions[0].Id.Equal(certs.OCSPNonce()) {
				got = data.Extensions[0].Value
			}
			if !bytes.Equal(got, nonce) || r.Status != ocsp.Revoked || r.SerialNumber.Int64() != 9 || (r.Certificate != nil) != (mode == pkitypes.ModeSelfSigned) {
				t.Errorf("%s: the nonce %x, want %x, in %+v", kind, got, nonce, r)
			}
		}
	}
}
