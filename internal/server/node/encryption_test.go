package node_test

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/storage"
)

// encryptWith writes a configuration for secrets, aesgcm keys in order and then identity.
func (m *testMember) encryptWith(names ...string) {
	m.t.Helper()
	var providers []string
	for _, name := range names {
		secret := base64.StdEncoding.EncodeToString(bytes.Repeat([]byte(name[len(name)-1:]), 32))
		providers = append(providers, fmt.Sprintf(`{"aesgcm":{"keys":[{"name":%q,"secret":%q}]}}`, name, secret))
	}
	file := filepath.Join(m.t.TempDir(), "encryption.json")
	check(m.t, os.WriteFile(file, fmt.Appendf(nil, `{"kind":"EncryptionConfiguration","apiVersion":"apiserver.config.k8s.io/v1","resources":[{"resources":["secrets"],"providers":[%s,{"identity":{}}]}]}`,
		strings.Join(providers, ",")), 0o600))
	m.Config.Seal.EncryptionConfig = file
}

func (m *testMember) storedAs(key string) string {
	m.t.Helper()
	var s struct{ Value []byte }
	if code := m.admin(http.MethodPost, "encryption/stored", fmt.Sprintf(`{"key":%q}`, base64.StdEncoding.EncodeToString([]byte(key))), &s); code != http.StatusOK {
		m.t.Fatalf("stored: %d", code)
	}
	return string(s.Value)
}

// TestEncryptionOnEveryMember: one member declares the configuration. A member that joins later, from a snapshot, can decrypt too. No member has
// plain text in its log or state.
func TestEncryptionOnEveryMember(t *testing.T) {
	t.Parallel()
	const key, canary = "/registry/secrets/one/s1", "canary-of-a-secret"
	one := server(t, "one")
	one.encryptWith("key1")
	one.Start()
	put(t, one.client(), key, canary)
	two := server(t, "two")
	two.Env.UserConfigDir, two.Config.Join = one.Env.UserConfigDir, one.token()
	two.Start()
	three := server(t, "three")
	three.Env.UserConfigDir, three.Config.Join = one.Env.UserConfigDir, one.token()
	three.Start()
	ctx := timeout(t)
	prefix := "k8s:enc:aesgcm:v1:key1:"
	for i, m := range []*testMember{one, two, three} {
		cl := m.client()
		got, err := cl.Get(ctx, key)
		check(t, err)
		if string(got.Kvs[0].Value) != canary {
			t.Errorf("%s: %q", m.Config.Name, got.Kvs[0].Value)
		}
		got, err = cl.Get(ctx, key, clientv3.WithSerializable())
		check(t, err)
		if string(got.Kvs[0].Value) != canary {
			t.Errorf("%s, serializable: %q", m.Config.Name, got.Kvs[0].Value)
		}
		if stored := m.storedAs(key); !strings.HasPrefix(stored, prefix) {
			t.Errorf("%s: %q", m.Config.Name, stored)
		}
		own := fmt.Sprintf("/registry/secrets/one/by-%s", m.Config.Name)
		watch := two.client().Watch(ctx, own, clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
		<-watch
		put(t, cl, own, canary+"-before")
		put(t, cl, own, canary)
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
		check(t, err)
		if !res.Succeeded || string(res.Responses[0].GetResponsePut().PrevKv.Value) != canary {
			t.Errorf("a comparison of values through %s: %+v", m.Config.Name, res)
		}
	}
	// Another member brings a newer one: it is in force everywhere, also where an older one was declared.
	three.Stop()
	three.encryptWith("key2", "key1")
	three.Start()
	put(t, two.client(), key, canary)
	if stored := one.storedAs(key); !strings.HasPrefix(stored, "k8s:enc:aesgcm:v1:key2:") {
		t.Errorf("after the rotation: %q", stored)
	}
	one.Stop()
	one.Start() // it has the same configuration as before, so it declares nothing
	put(t, one.client(), key, canary)
	if stored := two.storedAs(key); !strings.HasPrefix(stored, "k8s:enc:aesgcm:v1:key2:") {
		t.Errorf("after a restart with the older file: %q", stored)
	}
	var s admintypes.Status
	if one.admin(http.MethodGet, "status", "", &s); s.Encryption == nil || s.Encryption.Members != 2 || s.Encryption.Same != 1 {
		t.Errorf("%+v", s.Encryption)
	}
	for _, m := range []*testMember{one, two, three} {
		m.Stop()
		m.holdsNo(canary)
	}
}

// holdsNo checks that text is not in any row or log entry of a stopped member.
func (m *testMember) holdsNo(text string) {
	m.t.Helper()
	d, err := datadir.OpenExisting(m.Config, m.Env.DataDir())
	check(m.t, err)
	rows, entries := 0, 0
	check(m.t, d.Rows(m.t.Context(), storage.Span{Start: []byte{0}}, 1<<20, func(key, value []byte) error {
		rows++
		if bytes.Contains(value, []byte(text)) {
			m.t.Errorf("%s: the row %q holds the plaintext", m.Config.Name, key)
		}
		return nil
	}))
	check(m.t, datadir.ReadLog(m.Config, m.Env.DataDir(), func(e replica.Logged) error {
		entries++
		if bytes.Contains(e.Data, []byte(text)) {
			m.t.Errorf("%s: entry %d holds the plaintext", m.Config.Name, e.Index)
		}
		return nil
	}))
	check(m.t, d.Close())
	if rows == 0 || entries == 0 {
		m.t.Errorf("%d rows and %d entries looked at", rows, entries)
	}
}

// TestForgetEncryption: the record of a configuration can be deleted, but only when nothing needs the configuration any more.
func TestForgetEncryption(t *testing.T) {
	t.Parallel()
	const key = "/registry/secrets/one/s1"
	m := server(t, "one")
	m.encryptWith("key1")
	m.Start()
	put(t, m.client(), key, "v")
	forget := func() int { return m.admin(http.MethodPost, "encryption/forget", "{}", nil) }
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
	if _, err := m.client().Get(timeout(t), key); err == nil || !strings.Contains(err.Error(), "identity transformer tried to read encrypted data") {
		t.Errorf("%v", err)
	}
	if _, err := m.client().Put(timeout(t), key, "k8s:enc:aesgcm:v1:key1:by an API server"); err == nil {
		t.Error("a value that nobody could read is taken")
	}
	m.Stop()
	data, err := os.ReadFile(with)
	check(t, err)
	plain := strings.Replace(string(data), `"providers":[`, `"providers":[{"identity":{}},`, 1)
	plain = strings.Replace(plain, `,{"identity":{}}]`, `]`, 1)
	check(t, os.WriteFile(with, []byte(plain), 0o600))
	m.Config.Seal.EncryptionConfig = with
	m.Start()
	var step struct{ Written int }
	if code := m.admin(http.MethodPost, "encryption/rewrite", "{}", &step); code != http.StatusOK || step.Written != 1 {
		t.Errorf("%d, %+v", code, step)
	}
	if stored := m.storedAs(key); stored != "v" {
		t.Errorf("%q", stored)
	}
	m.Stop()
	m.Config.Seal.EncryptionConfig = ""
	m.Start()
	if code := forget(); code != http.StatusOK {
		t.Errorf("when nothing needs it: %d", code)
	}
	put(t, m.client(), key, "k8s:enc:aescbc:v1:key:by an API server")
	wantKey(t, m.client(), key, "k8s:enc:aescbc:v1:key:by an API server")
}

// TestWrongEncryptionConfig: with an invalid file no cluster is created, and the error contains no secret.
func TestWrongEncryptionConfig(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`{"kind":"EncryptionConfiguration","apiVersion":"apiserver.config.k8s.io/v1","resources":[{"resources":["secrets"],"providers":[{"aesgcm":{"keys":[{"name":"k","secret":"c2VjcmV0"}]}}]}]}`:        "6 bytes",
		`{"kind":"EncryptionConfiguration","apiVersion":"apiserver.config.k8s.io/v1","resources":[{"resources":["secrets"],"providers":[{"kms":{"apiVersion":"v2","name":"k","endpoint":"unix:///x"}}]}]}`: "KMS providers are not supported",
	} {
		m := server(t, "one")
		m.Config.Seal.EncryptionConfig = filepath.Join(t.TempDir(), "encryption.json")
		check(t, os.WriteFile(m.Config.Seal.EncryptionConfig, []byte(text), 0o600))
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
