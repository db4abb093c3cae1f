package kmskeys

import (
	"bytes"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzCiphertext: what sealCiphertext did not make does not open, and what it made is no other key's.
func FuzzCiphertext(f *testing.F) {
	key := bytes.Repeat([]byte{7}, keySize)
	good, err := sealCiphertext(rand.Reader, key, "id", []byte("seed"))
	if err != nil {
		f.Fatal(err)
	}
	f.Add([]byte{}, "id")
	f.Add([]byte{0, 1}, "id")
	f.Add(append(make([]byte, len(good)), 7), "id")
	f.Add([]byte{ciphertextVersion}, "")
	f.Fuzz(func(t *testing.T, change []byte, id string) {
		sealed := slices.Clone(good) // which differs from run to run
		for i, c := range change {
			if i < len(sealed) {
				sealed[i] ^= c
			} else {
				sealed = append(sealed, c)
			}
		}
		fuzztest.Bounded(t, len(sealed), func() {
			if plain, err := openCiphertext(key, id, change); err == nil {
				t.Fatalf("opened %q", plain)
			}
			plain, err := openCiphertext(key, id, sealed)
			if (err == nil) != (bytes.Equal(sealed, good) && id == "id") || err == nil && string(plain) != "seed" {
				t.Fatalf("opened %q: %v", plain, err)
			}
			if err != nil {
				fuzztest.Hinted(t, err)
			}
		})
	})
}

func TestCiphertext(t *testing.T) {
	kek, other := bytes.Repeat([]byte{1}, keySize), bytes.Repeat([]byte{2}, keySize)
	for _, size := range []int{0, 1, 32, plaintextLimit} {
		plain := bytes.Repeat([]byte{7}, size)
		sealed, err := sealCiphertext(rand.Reader, kek, "id", plain)
		if err != nil || len(sealed) > ciphertextLimit {
			t.Fatalf("%d bytes: %d, %v", size, len(sealed), err)
		}
		again, err := sealCiphertext(rand.Reader, kek, "id", plain)
		if err != nil || bytes.Equal(sealed, again) {
			t.Errorf("the same ciphertext twice: %v", err)
		}
		if got, err := openCiphertext(kek, "id", sealed); err != nil || !bytes.Equal(got, plain) {
			t.Errorf("%v", err)
		}
		refused := func(what string, kek []byte, id string, sealed []byte) {
			t.Helper()
			if _, err := openCiphertext(kek, id, sealed); !errors.Is(err, pkitypes.ErrCiphertext) {
				t.Errorf("%s: %v", what, err)
			}
		}
		refused("another key", other, "id", sealed)
		refused("another id", kek, "id2", sealed)
		for i := range sealed {
			flipped := bytes.Clone(sealed)
			flipped[i] ^= 0x10
			refused("a flipped bit", kek, "id", flipped)
			refused("cut", kek, "id", sealed[:i])
		}
		refused("longer", kek, "id", append(bytes.Clone(sealed), 0))
	}
	if _, err := sealCiphertext(rand.Reader, kek, "id", make([]byte, plaintextLimit+1)); !errors.Is(err, ErrPlaintextSize) {
		t.Errorf("%v", err)
	}
	// The format does not change: made once, with a salt of 32 times 5.
	const golden = "010505050505050505050505050505050505050505050505050505050505050505"
	sealed, err := sealCiphertext(bytes.NewReader(bytes.Repeat([]byte{5}, saltSize)), kek, "holdfast-1-1-0", []byte("seed"))
	if err != nil || !strings.HasPrefix(hexOf(sealed), golden) || hexOf(sealed[1+saltSize:]) != goldenBody {
		t.Errorf("%s %v", hexOf(sealed), err)
	}
}

const goldenBody = "1f4c0fe3a9b995843d563f8f6476d69a1de625a8"

func hexOf(b []byte) string {
	const digits = "0123456789abcdef"
	var s strings.Builder
	for _, c := range b {
		s.WriteByte(digits[c>>4])
		s.WriteByte(digits[c&15])
	}
	return s.String()
}
