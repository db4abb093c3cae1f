package certs

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
)

// A join secret has the text form HFS1-PAYLOAD. PAYLOAD encodes 32 random bytes and a checksum of 4
// bytes in the same way as a token.
const (
	joinSecretPrefix = "HFS1-"
	joinSecretSize   = 32
)

// ErrJoinSecret is returned for text that is not a valid join secret.
var ErrJoinSecret = errors.New("not a join secret")

// JoinSecret is the secret that the listed members of a deployment share. They prove it to each
// other and never send it. Printing a JoinSecret shows only its ID.
type JoinSecret struct {
	key *string // fmt never follows a pointer to a string, even in an unexported field
}

// NewJoinSecret generates a join secret.
func NewJoinSecret(rand io.Reader) (JoinSecret, error) {
	b := make([]byte, joinSecretSize)
	if _, err := io.ReadFull(rand, b); err != nil {
		return JoinSecret{}, fmt.Errorf("failed to generate a join secret: %w", err)
	}
	key := string(b)
	return JoinSecret{&key}, nil
}

// ParseJoinSecret parses the result of Text, and ignores white space around it. Its errors contain
// no part of text.
func ParseJoinSecret(text string) (JoinSecret, error) {
	text = strings.TrimSpace(text)
	payload, ok := strings.CutPrefix(text, joinSecretPrefix)
	if !ok {
		return JoinSecret{}, fmt.Errorf("%w: it does not begin with %s", ErrJoinSecret, joinSecretPrefix)
	}
	b, err := tokenEncoding().DecodeString(payload)
	if err != nil || len(b) != joinSecretSize+4 {
		return JoinSecret{}, fmt.Errorf("%w: it has the wrong length or contains an invalid character", ErrJoinSecret)
	}
	key := string(b[:joinSecretSize])
	if s := (JoinSecret{&key}); hmac.Equal([]byte(s.Text()), []byte(text)) {
		return s, nil
	}
	return JoinSecret{}, fmt.Errorf("%w: checksum mismatch; copy the secret again", ErrJoinSecret)
}

// Text returns the secret as it is stored in a file, or "" for the zero JoinSecret.
func (s JoinSecret) Text() string {
	if s.key == nil {
		return ""
	}
	b := []byte(*s.key)
	return joinSecretPrefix + tokenEncoding().EncodeToString(append(b, tokenChecksum(b, joinSecretPrefix)...))
}

// ID returns the secret's public identifier of 16 hexadecimal digits, or "" for the zero JoinSecret.
func (s JoinSecret) ID() string {
	if s.key == nil {
		return ""
	}
	return hex.EncodeToString(s.mac("id", nil)[:8])
}

// Prove returns a MAC of parts, including their boundaries. It returns nil for the zero JoinSecret.
func (s JoinSecret) Prove(parts ...[]byte) []byte {
	if s.key == nil {
		return nil
	}
	return s.mac("proof", parts)
}

// Verify reports in constant time whether proof is the result of Prove for parts. The zero
// JoinSecret accepts no proof.
func (s JoinSecret) Verify(proof []byte, parts ...[]byte) bool {
	return s.key != nil && hmac.Equal(proof, s.Prove(parts...))
}

func (s JoinSecret) mac(purpose string, parts [][]byte) []byte {
	h := hmac.New(sha256.New, []byte(*s.key))
	io.WriteString(h, "holdfast join secret "+purpose+" 1\x00")
	for _, p := range parts {
		h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(p))))
		h.Write(p)
	}
	return h.Sum(nil)
}

// String returns only the secret's ID.
func (s JoinSecret) String() string { return "join secret " + s.ID() }

// LogValue is like String.
func (s JoinSecret) LogValue() slog.Value { return slog.StringValue(s.String()) }
