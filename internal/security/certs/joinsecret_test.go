package certs

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

const goldenJoinSecret = "HFS1-aaaqeayeaudaocajbifqydiob4ibceqtcqkrmfyydenbwha5dypyia5koq"

func TestJoinSecretMatchesFormat(t *testing.T) {
	s, err := ParseJoinSecret(goldenJoinSecret + "\r\n")
	proof := hex.EncodeToString(s.Prove([]byte("a")))
	if err != nil || s.ID() != "d8757fcbd03c8c7b" || proof != "e05d35a75c6ab3e6d8e8a51d4013cb64df74896a24803bf1f79c1673f0096ecb" {
		t.Errorf("ID %s, proof %s, error %v; want the golden values", s.ID(), proof, err)
	}
	for i := range goldenJoinSecret {
		typo := []byte(goldenJoinSecret)
		typo[i] ^= 1
		for _, text := range []string{string(typo), goldenJoinSecret[:i]} {
			if _, err := ParseJoinSecret(text); !errors.Is(err, ErrJoinSecret) {
				t.Errorf("%s: %v, want a rejection", text, err)
			}
		}
	}
}

func TestJoinSecretRejectsOtherProofs(t *testing.T) {
	s, _ := NewJoinSecret(rand.Reader)
	other, _ := NewJoinSecret(rand.Reader)
	a, b := []byte("a"), []byte("b")
	proof := s.Prove(a, b)
	if other.Verify(proof, a, b) || s.Verify(proof, b, a) || s.Verify(proof, []byte("ab"), nil) || s.Verify(nil, a, b) || (JoinSecret{}).Verify(nil) {
		t.Error("a wrong proof was accepted")
	}
	if !s.Verify(proof, a, b) {
		t.Error("the correct proof was rejected")
	}
}

func TestJoinSecretIsNotPrinted(t *testing.T) {
	s, _ := NewJoinSecret(strings.NewReader(strings.Repeat("K", joinSecretSize)))
	var out strings.Builder
	for _, v := range []any{s, &s, struct{ s JoinSecret }{s}} {
		fmt.Fprintf(&out, "%v %+[1]v %#[1]v %[1]s %[1]x", v)
		slog.New(slog.NewJSONHandler(&out, nil)).Info("", "secret", v)
	}
	for _, part := range []string{"KKKK", "4b4b4b4b", joinSecretPrefix} {
		if strings.Contains(out.String(), part) {
			t.Errorf("the output reveals the secret: %s", &out)
		}
	}
}

func FuzzParseJoinSecret(f *testing.F) {
	f.Add(goldenJoinSecret)
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		if s, err := ParseJoinSecret(text); err == nil && s.Text() != strings.TrimSpace(text) {
			t.Errorf("accepted the non-canonical text %q", text)
		}
	})
}
