package memberkeys_test

import (
	"errors"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
)

// TestForeignValuesStayReadable: what kube-apiserver has encrypted, before or during a start with a
// configuration, never depends on that configuration.
func TestForeignValuesStayReadable(t *testing.T) {
	t.Parallel()
	values := map[string]string{}
	m := inprocess.NewServer(t, "one")
	writeAndRead := func(when string) {
		t.Helper()
		cl := m.Client()
		for name, value := range map[string]string{
			"secrets/kms": "k8s:enc:kms:v2:holdfast:x", "secrets/aes": "k8s:enc:aesgcm:v1:theirs:x", "configmaps/aes": "k8s:enc:aescbc:v1:key1:x",
		} {
			key := "/registry/" + name + "/" + when
			values[key] = value
			inprocess.Put(t, cl, key, value)
		}
		for key, value := range values {
			inprocess.WantKey(t, cl, key, value)
			res, err := cl.Txn(inprocess.Context(t)).If(clientv3.Compare(clientv3.Value(key), "=", value)).Then(clientv3.OpPut("/compared", "")).Commit()
			if err != nil || !res.Succeeded {
				t.Errorf("%s: comparing %s failed: %v", when, key, err)
			}
		}
	}
	m.Start()
	writeAndRead("before")
	m.Stop()
	m.EncryptWith("key1")
	m.Start()
	writeAndRead("during")
	m.Stop()
	m.Config.Seal.EncryptionConfig = ""
	m.Start()
	writeAndRead("after")
	inprocess.Call(t, m, api.ForgetEncryption, api.Empty{})
	writeAndRead("forgotten")
}

// TestKeyNameOfClientIsRefused: the store could not tell such values from its own corrupt ones.
func TestKeyNameOfClientIsRefused(t *testing.T) {
	t.Parallel()
	const key, value = "/registry/secrets/one/s1", "k8s:enc:aesgcm:v1:key1:encrypted with another secret"
	m := inprocess.NewServer(t, "one")
	m.Start()
	inprocess.Put(t, m.Client(), key, value)
	m.Stop()
	m.EncryptWith("key1")
	err := m.TryLaunch()
	if err == nil {
		err = m.Wait()
	}
	if !errors.Is(err, core.ErrKeyNameTaken) {
		t.Fatalf("got %v", err)
	}
	m.Config.Seal.EncryptionConfig = ""
	m.Start()
	inprocess.WantKey(t, m.Client(), key, value)
}

// TestForgetEncryptionKeys: a removed key is an error until an admin says that it is a client's,
// and declaring the key again reverses that.
func TestForgetEncryptionKeys(t *testing.T) {
	t.Parallel()
	const key = "/registry/secrets/one/s1"
	m := inprocess.NewServer(t, "one")
	m.EncryptWith("key1")
	m.Start()
	inprocess.Put(t, m.Client(), key, "v")
	m.Stop()
	m.EncryptWith("key2")
	m.Start()
	if _, err := m.Client().Get(inprocess.Context(t), key); err == nil {
		t.Error("the store serves its own ciphertext")
	}
	inprocess.Call(t, m, api.ForgetEncryptionKeys, api.Empty{})
	inprocess.WantKey(t, m.Client(), key, m.StoredAs(key))
	m.Stop()
	m.EncryptWith("key2", "key1")
	m.Start()
	inprocess.WantKey(t, m.Client(), key, "v")
}
