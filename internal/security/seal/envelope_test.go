package seal

import (
	"bytes"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func newCode(t testing.TB) (Secret, KEK) {
	t.Helper()
	code, kek, err := NewRecoveryCode()
	check(t, err)
	return code, kek
}

func TestAbsentKeysSurviveRotation(t *testing.T) {
	t.Parallel()
	fs, ring := newRing(t)
	_, code := newCode(t)
	must(ring.AddSlot(code))(t)
	must(ring.AddSlot(testKEK(t, "absent")))(t)
	for range 2 {
		before := ring.ringKey
		if rotate(t, ring); bytes.Equal(before.Reveal(), ring.ringKey.Reveal()) {
			t.Fatal("the ring key was kept")
		}
	}
	for _, kek := range []KEK{code, testKEK(t, "absent"), testKEK(t, "k")} {
		if again := must(OpenKeyring(fs, "/data", kek))(t); again.Fingerprint() != ring.Fingerprint() {
			t.Errorf("%s opens another generation", kek.ID())
		}
	}
	_, other := newCode(t)
	_, err := OpenKeyring(fs, "/data", other)
	oneOf(t, err, ErrWrongKEK)
}

func TestDirectSlotKeepsRingKey(t *testing.T) {
	t.Parallel()
	fs := vfs.NewMem()
	_, code := newCode(t)
	legacy := code.(*recoveryKEK).symmetricKEK // gets a direct slot, as in earlier releases
	ring := must(CreateKeyring(fs, "/data", testKEK(t, "k"), legacy))(t)
	if must(ring.Rotate(nil, testKEK(t, "k")))(t) {
		t.Error("Rotate reports a new ring key although a direct slot remains")
	}
	must(OpenKeyring(fs, "/data", code))(t)
	if s := must(ring.AddSlot(code))(t); s.ID != 1 || s.Direct {
		t.Errorf("the slot was not converted: %+v", s)
	}
	rotate(t, ring)
	must(OpenKeyring(fs, "/data", code))(t)
}

// TestForgedEnvelope replaces the keyring as an attacker who knows a slot's public key, but not its
// proof.
func TestForgedEnvelope(t *testing.T) {
	t.Parallel()
	fs, ring := newRing(t)
	rotate(t, ring)
	f, forged := ring.successor(), RandomKey()
	note := slotNote{to: address{public: ring.notes[0].to.public, proof: make([]byte, keySize)}}
	f.slots[0] = must(sealEnvelope(f, 0, f.slots[0].kekID, must(parseEnvelope(f.slots[0].wrapped))(t).seed, note, forged))(t)
	f.gens = []ringGen{must(makeGen(f, f.active, stateActive, forged, RandomKey()))(t)}
	check(t, ring.store(f, NewSecret(forged), nil))
	_, err := OpenKeyring(fs, "/data", testKEK(t, "k"))
	oneOf(t, err, ErrTampered)
}

func TestRecoveryKey(t *testing.T) {
	t.Parallel()
	secret, code := newCode(t)
	line := must(FormatRecoveryKey(secret))(t)
	public := must(ParseRecoveryKey(line))(t)
	fs := vfs.NewMem()
	if _, err := CreateKeyring(fs, "/data", public); err == nil {
		t.Error("created a keyring that no given key opens")
	}
	must(CreateKeyring(fs, "/data", testKEK(t, "k"), public))(t)
	_, err := OpenKeyring(fs, "/data", public)
	oneOf(t, err, ErrWrongKEK)
	if s := must(OpenKeyring(fs, "/data", code))(t).Slots()[1]; s.KEKID != code.ID() {
		t.Errorf("the slot is named %s, want %s", s.KEKID, code.ID())
	}
	for _, bad := range []string{"", line[:len(line)-4], line[1:], line[:100] + "A" + line[100:], RecoveryKeyPrefix} {
		if _, err := ParseRecoveryKey(bad); err == nil {
			t.Errorf("accepted a line of %d bytes", len(bad))
		}
	}
}

func FuzzEnvelope(f *testing.F) {
	_, ring := newRing(f)
	secret, code := newCode(f)
	rotate(f, ring)
	must(ring.AddSlot(code))(f)
	for _, s := range ring.file.slots {
		f.Add(s.wrapped)
	}
	f.Add([]byte(must(FormatRecoveryKey(secret))(f)))
	f.Fuzz(func(t *testing.T, b []byte) {
		fuzztest.Limit(t, len(b))
		if e, err := parseEnvelope(b); err == nil && !bytes.Equal(e.encode(), b) {
			t.Error("an envelope has two encodings")
		}
		_, _ = parseAddress(b)
		_, _ = ParseRecoveryKey(string(b))
		for id, kek := range []KEK{testKEK(t, "k"), code} {
			s := ringSlot{id: ring.file.slots[id].id, kekID: kek.ID(), wrapped: b}
			if key, err := openSlot(t.Context(), ring.file, s, kek); err == nil && !bytes.Equal(key, ring.ringKey.Reveal()) {
				t.Error("a changed slot yields another key")
			}
			_, _ = openNote(ring.file, s, ring.ringKey.Reveal())
		}
	})
}
