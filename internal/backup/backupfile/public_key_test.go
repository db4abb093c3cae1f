package backupfile

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"testing"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func newPublicKey(t testing.TB) (text string, code seal.Secret, secret certs.JoinSecret) {
	t.Helper()
	code, kek, err1 := seal.NewRecoveryCode()
	secret, err2 := certs.NewJoinSecret(rand.Reader)
	text, err3 := NewPublicKey(t.Context(), kek, secret)
	testkit.Check(t, errors.Join(err1, err2, err3))
	return text, code, secret
}

func TestPublicKeyAloneForgesNoBackup(t *testing.T) {
	t.Parallel()
	text, code, secret := newPublicKey(t)
	_, _, other := newPublicKey(t)
	key, err := ParsePublicKey(text[:70] + "\r\n  " + text[70:])
	testkit.Check(t, err)
	for _, wrong := range []certs.JoinSecret{other, {}} {
		if _, err := key.Signer(wrong); err == nil {
			t.Errorf("%v yields the signing key", wrong)
		}
	}
	open := func(signer ed25519.PrivateKey, err error) error {
		testkit.Check(t, err)
		var file bytes.Buffer
		w, err := NewWriter(&file, Options{Info: Info{Kind: KindState, Cluster: 1}, Recovery: &key.Recovery, Signer: signer})
		testkit.Check(t, err)
		testkit.Check(t, w.Close())
		r, err := Open(&file, Keys{Code: &code})
		if err != nil {
			return err
		}
		defer r.Close()
		return r.Finish()
	}
	if err := open(deriveSigner(key.Code, other)); !errors.Is(err, errForeign) {
		t.Errorf("opening a forged backup: %v, want %v", err, errForeign)
	}
	testkit.Check(t, open(key.Signer(secret)))
}

func TestModifiedPublicKeyIsRejected(t *testing.T) {
	t.Parallel()
	text, _, _ := newPublicKey(t)
	for i := len(text) - 1; i >= 0; i -= 7 {
		changed := []byte(text)
		changed[i] ^= 1
		for _, bad := range []string{string(changed), text[:i]} {
			if _, err := ParsePublicKey(bad); err == nil {
				t.Fatalf("a change at byte %d was accepted", i)
			}
		}
	}
}

func FuzzParsePublicKey(f *testing.F) {
	text, _, _ := newPublicKey(f)
	f.Add(text)
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		if key, err := ParsePublicKey(text); (key == nil) == (err == nil) {
			t.Fatalf("got %v and %v, want either a key or an error", key, err)
		}
	})
}
