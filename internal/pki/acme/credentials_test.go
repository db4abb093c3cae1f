package acme

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
)

func (h *house) list(kind string) []pkitypes.Credential {
	h.t.Helper()
	page, err := h.own.Inventory.Credentials(h.t.Context(), pkitypes.CredentialQuery{Kind: kind})
	check(h.t, err)
	return page.Credentials
}

func (h *house) externalKey() (id string, secret []byte) {
	h.t.Helper()
	made, err := h.members[0].NewExternalKey(h.t.Context(), h.admin, "web")
	check(h.t, err)
	secret, err = encoding.DecodeString(made.Key)
	check(h.t, err)
	return made.ID, secret
}

func notAdmins() []policy.Principal {
	return []policy.Principal{{}, policy.NewHolder("app", policy.Certificate{Issuer: "bb", Serial: "02"}, policy.RoleClient, true)}
}

// TestRevokeKey: an external account key is listed until it is used or revoked.
func TestRevokeKey(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	m, s := h.members[1], &sender{t: t, h: h, key: newKey(t)}
	id, secret := h.externalKey()
	for _, who := range notAdmins() {
		if m.RevokeKey(ctx, who, "web", id) == nil {
			t.Errorf("%s revokes a key", who)
		}
	}
	if err := m.RevokeKey(ctx, h.admin, "other", id); !errors.Is(err, errNoKey) {
		t.Errorf("the key at another CA: %v", err)
	}
	if keys := h.list(kindKey); len(keys) != 1 || keys[0].ID != "acme-key/web/"+id || keys[0].By != h.admin.String() || keys[0].Parent != "aa/01" || !keys[0].Shared {
		t.Errorf("the keys: %+v", keys)
	}
	check(t, errors.Join(m.RevokeKey(ctx, h.admin, "web", id), m.RevokeKey(ctx, h.admin, "web", id)))
	if kind := s.bind(id, secret, s.jwk()); kind != "unauthorized" {
		t.Errorf("a revoked key: %q", kind)
	}
	id, secret = h.externalKey()
	if kind := s.bind(id, secret, s.jwk()); kind != "" {
		t.Fatal(kind)
	}
	if err := m.RevokeKey(ctx, h.admin, "web", id); !errors.Is(err, errKeyUsed) {
		t.Errorf("revoking a used key: %v", err)
	}
	if keys := h.list(kindKey); len(keys) != 0 {
		t.Errorf("revoked or used keys are listed: %+v", keys)
	}
	if accounts := h.list(kindAccount); len(accounts) != 1 || accounts[0].By != h.admin.String() || accounts[0].Parent != "aa/01" {
		t.Errorf("the account does not name the creator of its key: %+v", accounts)
	}
}

// TestRevokeAccount: a revoked account can do nothing, not even finalize an order that is ready.
func TestRevokeAccount(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	m, s, other := h.members[1], newSender(h), newSender(h)
	for _, who := range notAdmins() {
		if m.RevokeAccount(ctx, who, "web", s.id()) == nil {
			t.Errorf("%s revokes an account", who)
		}
	}
	if err := m.RevokeAccount(ctx, h.admin, "web", strings.Repeat("0", 32)); !errors.Is(err, errNoAccount) {
		t.Errorf("an unknown account: %v", err)
	}
	h.ahead.Store(int64(time.Hour))
	o := s.order(orderOf("127.0.0.1", ""))
	s.prove(o.path)
	accounts := h.list(kindAccount)
	if i := slices.IndexFunc(accounts, func(c pkitypes.Credential) bool { return c.ID == "acme-account/web/"+s.id() }); len(accounts) != 2 || i < 0 ||
		!accounts[i].LastUsed.Equal(h.now()) || !accounts[1-i].LastUsed.IsZero() {
		t.Errorf("the accounts: %+v", accounts)
	}
	if clients, err := m.Clients(ctx); err != nil || !slices.Equal(clients, []string{"ACME clients of web (accounts: 2)"}) {
		t.Errorf("the clients: %q, %v", clients, err)
	}
	check(t, errors.Join(m.RevokeAccount(ctx, h.admin, "web", s.id()), m.RevokeAccount(ctx, h.admin, "web", s.id())))
	for path, payload := range map[string]string{
		"new-order": orderOf("127.0.0.1", ""), "account/" + s.id(): `{"status":"valid"}`, "key-change": "{}",
		o.path + "/finalize": fmt.Sprintf(`{"csr":%q}`, encoding.EncodeToString(newCSR(t, newKey(t), "127.0.0.1"))),
	} {
		if w, kind := s.send(path, payload); kind != "unauthorized" {
			t.Errorf("%s: %s", path, w.Body)
		}
	}
	if w, kind := (&sender{t: t, h: h, key: s.key}).send("new-account", "{}"); kind != "unauthorized" {
		t.Errorf("the key of the account registers again: %s", w.Body)
	}
	if accounts := h.list(kindAccount); len(accounts) != 1 || accounts[0].ID != "acme-account/web/"+other.id() {
		t.Errorf("the accounts after the revocation: %+v", accounts)
	}
	other.obtain("127.0.0.1", "", nil)
}

// TestRevokeOrdered: an account's certificates are revoked with it on request, and no other certificate.
func TestRevokeOrdered(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	m, s := h.members[1], newSender(h)
	for _, who := range notAdmins() {
		if _, err := m.RevokeOrdered(ctx, who, "web", s.id(), "", ""); err == nil {
			t.Errorf("%s revokes certificates", who)
		}
	}
	if _, err := m.RevokeOrdered(ctx, h.admin, "web", s.id(), "", "misspelt"); err == nil || len(h.list(kindAccount)) != 1 {
		t.Fatalf("an unknown reason must change nothing: %v", err)
	}
	revoked := map[*x509.Certificate]bool{s.obtain("127.0.0.1", "", nil): true, newSender(h).obtain("127.0.0.1", "", nil): false, s.obtain("127.0.0.1", "", nil): true}
	for _, want := range []int{2, 0} {
		if page, err := m.RevokeOrdered(ctx, h.admin, "web", s.id(), "", ""); err != nil || len(page.Revoked) != want || page.Next != "" {
			t.Errorf("%+v, %v; want %d certificates", page, err, want)
		}
	}
	n, err := h.own.Directory.Lookup(ctx, "web")
	check(t, err)
	for leaf, want := range revoked {
		if certStatus, err := h.own.Responder.Status(ctx, n, leaf.SerialNumber); err != nil || certStatus.RevokedAt.IsZero() == want {
			t.Errorf("%+v, %v; want revoked: %t", certStatus, err, want)
		}
	}
}

// TestRefusalsAudited: each refusal is one audit event, with the credential that was shown.
func TestRefusalsAudited(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	want := func(reason, credential string, proven bool) {
		t.Helper()
		h.mu.Lock()
		defer h.mu.Unlock()
		if r := h.refused; len(r) != 1 || r[0].Reason != reason || r[0].Credential != credential || r[0].Proven != proven || r[0].Action != "acme request" || r[0].Remote == "" {
			t.Errorf("%+v, want %s of %s", r, reason, credential)
		}
		h.refused = nil
	}
	s := &sender{t: t, h: h, key: newKey(t)}
	id, secret := h.externalKey()
	s.bind(id, make([]byte, 32), s.jwk())
	want("unauthorized", "ACME external account key "+id, false)
	s.bind(id, secret, s.jwk())
	account, leaf := authority.ACMEAccount+s.id(), s.obtain("127.0.0.1", "", nil)
	s.post(0, "new-order", s.sign("new-order", "{}", map[string]any{"nonce": "AAAA"})) // routine: clients retry

	s.order(orderOf("a.example.com", ""))
	want("rejectedIdentifier", account, true)
	c, _ := s.challenge(s.order(orderOf("127.0.0.1", "")).path, challengeHTTP)
	s.accept(c)
	want("http-01 failed", account, true)
	(&sender{t: t, h: h, key: newKey(t), kid: s.kid}).send("new-order", "{}")
	want("malformed", account, false)
	stranger := &sender{t: t, h: h, key: newKey(t)}
	k, err := parseKey([]byte(stranger.jwk()))
	check(t, err)
	stranger.send("revoke-cert", fmt.Sprintf(`{"certificate":%q}`, encoding.EncodeToString(leaf.Raw)))
	want("unauthorized", "ACME key "+k.thumbprint(), false)
	check(t, h.members[0].RevokeAccount(t.Context(), h.admin, "web", s.id()))
	s.send("new-order", "{}")
	want("unauthorized", account, true)
}
