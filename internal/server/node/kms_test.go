package node_test

import (
	"bytes"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// answers sends an admin request with a JSON body, and checks the response.
func (m *testMember) answers(path, body string, status int, text string) {
	m.t.Helper()
	if code, data := m.adminAnswer(http.MethodPost, path, body); code != status || !strings.Contains(string(data), text) {
		m.t.Fatalf("%s on %s: got %d %s, want %d with %q", path, m.Config.Name, code, data, status, text)
	}
}

func (m *testMember) needsKMSKey(id string) bool {
	m.t.Helper()
	var s admintypes.Status
	m.admin(http.MethodGet, "status", "", &s)
	return slices.ContainsFunc(s.Needs, func(n admintypes.StatusNeed) bool {
		return n.Reason == "kms-key-disabled" && strings.Contains(n.Remedy, "holdfast kms enable "+id)
	})
}

// TestDisabledKMSKey disables a key on one member, and uses it on another member, after a rotation
// of the cluster secret and after a failover.
func TestDisabledKMSKey(t *testing.T) {
	t.Parallel()
	one, two, next := server(t, "one"), server(t, "two"), server(t, "next")
	formCluster(one, two)
	var sealed pkitypes.Sealed
	one.admin(http.MethodPost, "kms/encrypt", `{"plaintext":"c2VlZA=="}`, &sealed)
	decrypt, remedy := jsonText(t, sealed), "holdfast kms enable "+sealed.KeyID
	one.answers("kms/rotate", "{}", http.StatusOK, "")
	one.answers("kms/disable", `{"key":"1"}`, http.StatusOK, `"disabled"`)
	if one.needsKMSKey(sealed.KeyID) {
		t.Error("the status has a problem before any attempt")
	}
	two.answers("kms/decrypt", decrypt, http.StatusConflict, remedy)
	if !one.needsKMSKey(sealed.KeyID) || !two.needsKMSKey(sealed.KeyID) {
		t.Error("the status lacks the attempt")
	}
	one.replaceSecret()
	one.answers("kms/decrypt", decrypt, http.StatusConflict, remedy)

	s, err := failover.OpenStandby(next.Config, next.Env, one.asFollowed())
	check(t, err)
	recipient, err := s.Recipient()
	check(t, err)
	_, file := one.download("backup?" + url.Values{"recipient": {recipient}}.Encode())
	check(t, s.Begin(t.Context(), bytes.NewReader(file), func(int64) {}))
	_, err = s.TakeOver(nil, nil)
	check(t, err)
	check(t, s.Close())
	next.Start()
	next.answers("kms/decrypt", decrypt, http.StatusConflict, remedy)

	for _, m := range []*testMember{next, two} {
		m.answers("kms/enable", `{"key":"1"}`, http.StatusOK, "")
		m.answers("kms/decrypt", decrypt, http.StatusOK, "c2VlZA==")
		if m.needsKMSKey(sealed.KeyID) {
			t.Errorf("%s reports a key that is enabled", m.Config.Name)
		}
	}
	two.Stop()
	events := two.record()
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
	one, two, removed := server(t, "one"), server(t, "two"), server(t, "removed")
	one.encryptWith("key1")
	one.Config.Listen.Gossip = inprocess.Address(t)
	removed.Config.Seal.EncryptionConfig = one.Config.Seal.EncryptionConfig
	for _, m := range []*testMember{one, two, removed} {
		m.Env.Now = clock.Now
	}
	formCluster(one, two, removed)
	old := map[string]string{}
	current := func() map[string]string {
		rows, err := one.Node.KeyMaterialForTest(t.Context())
		check(t, err)
		maps.Copy(old, rows)
		return rows
	}
	one.authorities().must(http.MethodPost, "", admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned}, nil)
	one.answers("kms/rotate", "{}", http.StatusOK, "")
	one.recoveryCode()
	one.backup()
	one.rotateGossip(1)
	current()
	cl, id := one.client(), one.memberNamed("removed").ID
	testkit.Until(t, "the member is removed", func() bool {
		_, err := cl.MemberRemove(timeout(t), id)
		return err == nil
	})

	if removed.Wait() == nil {
		t.Error("the removed member exits without an error")
	}
	testkit.Until(t, "the removed member's configuration is deleted", func() bool {
		return one.Node.RowsForTest(t.Context(), "secret/encryption/") == 1
	})

	one.rotateGossip(1)
	one.answers("backup/rotate", "{}", http.StatusOK, "")
	current()
	one.replaceSecret()
	current()
	one.rotate(1)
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
	raw := func(m *testMember) []byte {
		data, err := m.Node.RawStateForTest()
		check(t, err)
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
	put(t, two.client(), secret, "v")
	if stored := one.storedAs(secret); !strings.HasPrefix(stored, "k8s:enc:aesgcm:v1:key1:") {
		t.Errorf("a Secret is stored as %q", stored)
	}
	two.answers("kms/encrypt", `{"plaintext":"c2VlZA=="}`, http.StatusOK, "")
	for _, m := range []*testMember{two, one} {
		m.Stop()
		d, err := datadir.OpenExisting(m.Config, m.Env.DataDir())
		check(t, err)
		rows := 0
		check(t, d.Rows(t.Context(), storage.Span{Start: []byte{0}}, 1<<20, func(key, value []byte) error {
			if rows++; remaining(value) > 0 {
				t.Errorf("%s: the row %q holds a superseded value", m.Config.Name, key)
			}
			return nil
		}))
		if check(t, d.Close()); rows == 0 {
			t.Errorf("%s has no rows", m.Config.Name)
		}
	}
}
