package memberkeys_test

import (
	"bytes"
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// wantAnswer sends an admin request with a JSON body, and checks the response.
func wantAnswer(m *inprocess.Member, path, body string, status int, text string) {
	m.T.Helper()
	if code, data := m.AdminAnswer(http.MethodPost, path, body); code != status || !strings.Contains(string(data), text) {
		m.T.Fatalf("%s on %s: got %d %s, want %d with %q", path, m.Config.Name, code, data, status, text)
	}
}

func needsKMSKey(m *inprocess.Member, id string) bool {
	m.T.Helper()
	s, _ := api.Status.Call(m.T.Context(), m, api.None{})
	return slices.ContainsFunc(s.Needs, func(n admintypes.StatusNeed) bool {
		return n.Reason == "kms-key-disabled" && strings.Contains(n.Remedy, "holdfast kms enable "+id)
	})
}

// TestDisabledKMSKey disables a key on one member, and uses it on another member, after a rotation
// of the cluster secret and after a failover.
func TestDisabledKMSKey(t *testing.T) {
	t.Parallel()
	one, two, next := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two"), inprocess.NewServer(t, "next")
	inprocess.FormCluster(one, two)
	sealed := inprocess.Call(t, one, api.KMSEncrypt, admintypes.Plain{Plaintext: []byte("seed")})
	decrypt, remedy := inprocess.JSON(t, sealed), "holdfast kms enable "+sealed.KeyID
	wantAnswer(one, "kms/rotate", "{}", http.StatusOK, "")
	wantAnswer(one, "kms/disable", `{"key":"1"}`, http.StatusOK, `"disabled"`)
	if needsKMSKey(one, sealed.KeyID) {
		t.Error("the status has a problem before any attempt")
	}
	wantAnswer(two, "kms/decrypt", decrypt, http.StatusConflict, remedy)
	if !needsKMSKey(one, sealed.KeyID) || !needsKMSKey(two, sealed.KeyID) {
		t.Error("the status lacks the attempt")
	}
	one.ReplaceSecret()
	wantAnswer(one, "kms/decrypt", decrypt, http.StatusConflict, remedy)

	s, err := failover.OpenStandby(next.Config, next.Env, one.AsFollowed())
	testkit.Check(t, err)
	recipient, err := s.Recipient()
	testkit.Check(t, err)
	_, file := one.AdminAnswer(http.MethodGet, "backup?"+url.Values{"recipient": {recipient}}.Encode(), "")
	testkit.Check(t, s.Begin(t.Context(), bytes.NewReader(file), func(int64) {}))
	_, err = s.TakeOver(nil, nil)
	testkit.Check(t, err)
	testkit.Check(t, s.Close())
	next.Start()
	wantAnswer(next, "kms/decrypt", decrypt, http.StatusConflict, remedy)

	for _, m := range []*inprocess.Member{next, two} {
		wantAnswer(m, "kms/enable", `{"key":"1"}`, http.StatusOK, "")
		wantAnswer(m, "kms/decrypt", decrypt, http.StatusOK, "c2VlZA==")
		if needsKMSKey(m, sealed.KeyID) {
			t.Errorf("%s reports a key that is enabled", m.Config.Name)
		}
	}
	two.Stop()
	events := two.AuditLog()
	for _, want := range [][2]string{{"kms decrypt", "the KMS key is disabled"}, {"kms key enable", "asked"}} {
		if !slices.ContainsFunc(events, func(e audit.Event) bool {
			return e.Action == want[0] && e.Outcome == want[1] && e.Subject == sealed.KeyID
		}) {
			t.Errorf("the audit log lacks %q", want)
		}
	}
}

// TestSupersededKeysLeaveTheState replaces keys of every kind, and searches the raw rows of a
// leader and a follower for the values that the key rows had before.
func TestSupersededKeysLeaveTheState(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	var clock inprocess.Clock
	one, two, removed := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two"), inprocess.NewServer(t, "removed")
	one.EncryptWith("key1")
	one.Config.Listen.Gossip = inprocess.Address(t)
	removed.Config.Seal.EncryptionConfig = one.Config.Seal.EncryptionConfig
	for _, m := range []*inprocess.Member{one, two, removed} {
		m.Env.Now = clock.Now
	}
	inprocess.FormCluster(one, two, removed)
	old := map[string]string{}
	current := func() map[string]string {
		rows, err := keyMaterial(one, t.Context())
		testkit.Check(t, err)
		maps.Copy(old, rows)
		return rows
	}
	inprocess.Call(t, one.CAs(), api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned})
	wantAnswer(one, "kms/rotate", "{}", http.StatusOK, "")
	one.RecoveryCode()
	one.Backup()
	one.RotateGossipKey(1)
	current()
	cl, id := one.Client(), one.MemberNamed("removed").ID
	testkit.Until(t, "the member is removed", func() bool {
		_, err := cl.MemberRemove(inprocess.Context(t), id)
		return err == nil
	})

	if removed.Wait() == nil {
		t.Error("the removed member exits without an error")
	}
	testkit.Until(t, "the removed member's configuration is deleted", func() bool {
		return one.CARows(t.Context(), "secret/encryption/") == 1
	})

	one.RotateGossipKey(1)
	wantAnswer(one, "backup/rotate", "{}", http.StatusOK, "")
	current()
	one.ReplaceSecret()
	current()
	one.RotateCA(1)
	for value := range current() {
		delete(old, value)
	}
	names := strings.Join(slices.Sorted(maps.Values(old)), " ")
	for _, want := range []string{"secret/kms/", "secret/gossip", "secret/issuer/", "secret/authority/web", "secret/backup/signer", "secret/encryption/", "backup/recovery"} {
		if !strings.Contains(names, want) {
			t.Fatalf("no row %s was superseded, only %s", want, names)
		}
	}
	remaining := func(data []byte) (n int) {
		for value := range old {
			if bytes.Contains(data, []byte(value)) {
				n++
			}
		}
		return n
	}
	raw := func(m *inprocess.Member) []byte {
		data, err := rawState(m)
		testkit.Check(t, err)
		return data
	}
	if n := remaining(raw(one)); n != len(old) {
		t.Fatalf("the search finds %d of %d values before the compaction", n, len(old))
	}
	testkit.Until(t, "the superseded values are deleted", func() bool {
		clock.Advance(10 * time.Second)
		return remaining(raw(one))+remaining(raw(two)) == 0
	})

	// The current keys and the encryption configuration survive the compaction.
	const secret = "/registry/secrets/a/b"
	inprocess.Put(t, two.Client(), secret, "v")
	if stored := one.StoredAs(secret); !strings.HasPrefix(stored, "k8s:enc:aesgcm:v1:key1:") {
		t.Errorf("a Secret is stored as %q", stored)
	}
	wantAnswer(two, "kms/encrypt", `{"plaintext":"c2VlZA=="}`, http.StatusOK, "")
	for _, m := range []*inprocess.Member{two, one} {
		m.Stop()
		d, err := datadir.OpenExisting(m.Config, m.Env.DataDir())
		testkit.Check(t, err)
		rows := 0
		testkit.Check(t, d.Rows(t.Context(), storage.Span{Start: []byte{0}}, 1<<20, func(key, value []byte) error {
			if rows++; remaining(value) > 0 {
				t.Errorf("%s: the row %q holds a superseded value", m.Config.Name, key)
			}
			return nil
		}))
		if testkit.Check(t, d.Close()); rows == 0 {
			t.Errorf("%s has no rows", m.Config.Name)
		}
	}
}

// keyMaterial returns the names of the current rows that hold keys, by their values.
func keyMaterial(m *inprocess.Member, ctx context.Context) (map[string]string, error) {
	page, err := m.Node.Core.Range(ctx, member.Self, core.RangeRequest{Space: mvcc.SpaceCA, Query: mvcc.Query{Span: storage.Span{Start: []byte{0}}}})
	names := map[string]string{}
	for _, kv := range page.KVs {
		for _, prefix := range []string{"secret/", "backup/root-key", "backup/recovery"} {
			if bytes.HasPrefix(kv.Key, []byte(prefix)) {
				names[string(kv.Value)] = string(kv.Key)
			}
		}
	}
	return names, err
}

// rawState returns a snapshot, which contains every row of the storage engine.
func rawState(m *inprocess.Member) ([]byte, error) {
	s, err := m.Node.Core.Snapshot()
	if err != nil {
		return nil, err
	}
	defer s.Close()
	var b bytes.Buffer
	_, err = s.WriteTo(&b)
	return b.Bytes(), err
}
