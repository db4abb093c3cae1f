package memberkeys_test

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestEncryptionOnEveryMember: one member declares the configuration. A member that joins later, from a snapshot, can decrypt too. No member has
// plain text in its log or state.
func TestEncryptionOnEveryMember(t *testing.T) {
	t.Parallel()
	const key, canary = "/registry/secrets/one/s1", "canary-of-a-secret"
	one := inprocess.NewServer(t, "one")
	one.EncryptWith("key1")
	one.Start()
	inprocess.Put(t, one.Client(), key, canary)
	two := inprocess.NewServer(t, "two")
	two.Env.UserConfigDir, two.Config.Join = one.Env.UserConfigDir, one.JoinToken()
	two.Start()
	three := inprocess.NewServer(t, "three")
	three.Env.UserConfigDir, three.Config.Join = one.Env.UserConfigDir, one.JoinToken()
	three.Start()
	ctx := inprocess.Context(t)
	prefix := "k8s:enc:aesgcm:v1:key1:"
	for i, m := range []*inprocess.Member{one, two, three} {
		cl := m.Client()
		got, err := cl.Get(ctx, key)
		testkit.Check(t, err)
		if string(got.Kvs[0].Value) != canary {
			t.Errorf("%s: %q", m.Config.Name, got.Kvs[0].Value)
		}
		got, err = cl.Get(ctx, key, clientv3.WithSerializable())
		testkit.Check(t, err)
		if string(got.Kvs[0].Value) != canary {
			t.Errorf("%s, serializable: %q", m.Config.Name, got.Kvs[0].Value)
		}
		if stored := m.StoredAs(key); !strings.HasPrefix(stored, prefix) {
			t.Errorf("%s: %q", m.Config.Name, stored)
		}
		own := fmt.Sprintf("/registry/secrets/one/by-%s", m.Config.Name)
		watch := two.Client().Watch(ctx, own, clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
		<-watch
		inprocess.Put(t, cl, own, canary+"-before")
		inprocess.Put(t, cl, own, canary)
		var seen []string
		for len(seen) < 2 {
			for _, e := range (<-watch).Events {
				seen = append(seen, string(e.Kv.Value))
				if e.PrevKv != nil {
					seen[len(seen)-1] += "<" + string(e.PrevKv.Value)
				}
			}
		}
		if strings.Join(seen, " ") != canary+"-before "+canary+"<"+canary+"-before" {
			t.Errorf("watched through member %d: %q", i, seen)
		}
		res, err := cl.Txn(ctx).If(clientv3.Compare(clientv3.Value(own), "=", canary)).Then(clientv3.OpPut(own, canary, clientv3.WithPrevKV())).Commit()
		testkit.Check(t, err)
		if !res.Succeeded || string(res.Responses[0].GetResponsePut().PrevKv.Value) != canary {
			t.Errorf("a comparison of values through %s: %+v", m.Config.Name, res)
		}
	}
	// Another member brings a newer one: it is in force everywhere, also where an older one was declared.
	three.Stop()
	three.EncryptWith("key2", "key1")
	three.Start()
	inprocess.Put(t, two.Client(), key, canary)
	if stored := one.StoredAs(key); !strings.HasPrefix(stored, "k8s:enc:aesgcm:v1:key2:") {
		t.Errorf("after the rotation: %q", stored)
	}
	one.Stop()
	one.Start() // it has the same configuration as before, so it declares nothing
	inprocess.Put(t, one.Client(), key, canary)
	if stored := two.StoredAs(key); !strings.HasPrefix(stored, "k8s:enc:aesgcm:v1:key2:") {
		t.Errorf("after a restart with the older file: %q", stored)
	}
	if s := inprocess.Call(t, one, api.Status, api.None{}); s.Encryption == nil || s.Encryption.Members != 2 || s.Encryption.Same != 1 {
		t.Errorf("%+v", s.Encryption)
	}
	for _, m := range []*inprocess.Member{one, two, three} {
		m.Stop()
		holdsNo(m, canary)
	}
}

// holdsNo checks that text is not in any row or log entry of a stopped member.
func holdsNo(m *inprocess.Member, text string) {
	m.T.Helper()
	d, err := datadir.OpenExisting(m.Config, m.Env.DataDir())
	testkit.Check(m.T, err)
	rows, entries := 0, 0
	testkit.Check(m.T, d.Rows(m.T.Context(), storage.Span{Start: []byte{0}}, 1<<20, func(key, value []byte) error {
		rows++
		if bytes.Contains(value, []byte(text)) {
			m.T.Errorf("%s: the row %q holds the plaintext", m.Config.Name, key)
		}
		return nil
	}))
	testkit.Check(m.T, datadir.ReadLog(m.Config, m.Env.DataDir(), func(e replica.Logged) error {
		entries++
		if bytes.Contains(e.Data, []byte(text)) {
			m.T.Errorf("%s: entry %d holds the plaintext", m.Config.Name, e.Index)
		}
		return nil
	}))
	testkit.Check(m.T, d.Close())
	if rows == 0 || entries == 0 {
		m.T.Errorf("%d rows and %d entries looked at", rows, entries)
	}
}

// TestForgetEncryption: the record of a configuration can be deleted, but only when nothing needs the configuration any more.
func TestForgetEncryption(t *testing.T) {
	t.Parallel()
	const key = "/registry/secrets/one/s1"
	m := inprocess.NewServer(t, "one")
	m.EncryptWith("key1")
	m.Start()
	inprocess.Put(t, m.Client(), key, "v")
	forget := func() int {
		code, _ := m.AdminAnswer(http.MethodPost, "encryption/forget", "{}")
		return code
	}
	if code := forget(); code != http.StatusConflict {
		t.Errorf("while it is declared: %d", code)
	}
	m.Stop()
	with := m.Config.Seal.EncryptionConfig
	m.Config.Seal.EncryptionConfig = ""
	m.Start()
	if code := forget(); code != http.StatusConflict {
		t.Errorf("while a value is encrypted: %d", code)
	}
	if _, err := m.Client().Get(inprocess.Context(t), key); err == nil || !strings.Contains(err.Error(), "identity transformer tried to read encrypted data") {
		t.Errorf("%v", err)
	}
	if _, err := m.Client().Put(inprocess.Context(t), key, "k8s:enc:aesgcm:v1:key1:by an API server"); err == nil {
		t.Error("a value that nobody could read is taken")
	}
	m.Stop()
	data, err := os.ReadFile(with)
	testkit.Check(t, err)
	plain := strings.Replace(string(data), `"providers":[`, `"providers":[{"identity":{}},`, 1)
	plain = strings.Replace(plain, `,{"identity":{}}]`, `]`, 1)
	testkit.Check(t, os.WriteFile(with, []byte(plain), 0o600))
	m.Config.Seal.EncryptionConfig = with
	m.Start()
	if step := inprocess.Call(t, m, api.Reencrypt, admintypes.StepRequest{}); step.Written != 1 {
		t.Errorf("got %+v, want one value written", step)
	}
	if stored := m.StoredAs(key); stored != "v" {
		t.Errorf("%q", stored)
	}
	m.Stop()
	m.Config.Seal.EncryptionConfig = ""
	m.Start()
	if code := forget(); code != http.StatusOK {
		t.Errorf("when nothing needs it: %d", code)
	}
	inprocess.Put(t, m.Client(), key, "k8s:enc:aescbc:v1:key:by an API server")
	inprocess.WantKey(t, m.Client(), key, "k8s:enc:aescbc:v1:key:by an API server")
}

// TestWrongEncryptionConfig: with an invalid file no cluster is created, and the error contains no secret.
func TestWrongEncryptionConfig(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`{"kind":"EncryptionConfiguration","apiVersion":"apiserver.config.k8s.io/v1","resources":[{"resources":["secrets"],"providers":[{"aesgcm":{"keys":[{"name":"k","secret":"c2VjcmV0"}]}}]}]}`:        "6 bytes",
		`{"kind":"EncryptionConfiguration","apiVersion":"apiserver.config.k8s.io/v1","resources":[{"resources":["secrets"],"providers":[{"kms":{"apiVersion":"v2","name":"k","endpoint":"unix:///x"}}]}]}`: "KMS providers are not supported",
	} {
		m := inprocess.NewServer(t, "one")
		m.Config.Seal.EncryptionConfig = filepath.Join(t.TempDir(), "encryption.json")
		testkit.Check(t, os.WriteFile(m.Config.Seal.EncryptionConfig, []byte(text), 0o600))
		m.StartFails(want)
		if _, err := os.Stat(m.Config.DataDir); err == nil {
			t.Error("a wrong file founded a cluster")
		}
	}
	c := config.Etcd()
	c.Seal.EncryptionConfig = "x"
	if _, err := c.Validate(); err == nil || !strings.Contains(err.Error(), "only `holdfast server` supports this setting") {
		t.Errorf("%v", err)
	}
}
