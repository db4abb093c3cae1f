package seal

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
)

// KEK is a key encryption key. A KEK wraps and unwraps small secrets, like a Kubernetes KMS v2
// plugin. If a KEK has a String method, error messages include the result of String. The string
// should describe the key's source without revealing the key.
type KEK interface {
	// ID identifies the key as a provider name, a colon, and a value unique to the key. The ID is
	// stored with the wrapped secret.
	ID() string
	// Wrap encrypts plaintext and binds it to aad.
	Wrap(ctx context.Context, plaintext, aad []byte) ([]byte, error)
	// Unwrap reverses Wrap. It returns ErrWrongKEK if a different key wrapped the secret, and
	// ErrTampered or ErrCorrupt if the secret was modified.
	Unwrap(ctx context.Context, wrapped, aad []byte) ([]byte, error)
}

// Provider is a KEK that stays in an external service or device. Its methods return ErrUnavailable
// if the provider cannot be used, and never block for longer than the provider's timeout.
type Provider interface {
	KEK
	// Current reports whether wrapped was produced by the version of the key that Wrap uses now.
	Current(ctx context.Context, wrapped []byte) (bool, error)
}

const (
	keySize        = 32
	saltSize       = 24
	commitmentSize = 32
	nonceSize      = 12
	tagSize        = 16
)

// Every wrapped secret begins with a version and the kind of its KEK. For a local KEK, they are
// followed by the parameters of that kind, salt, commitment, nonce, ciphertext and tag.
const (
	wrapVersion    = 1
	wrapSymmetric  = 1
	wrapPassphrase = 2
	wrapEnvelope   = 3
)

// Kinds of wrapped secrets that providers produce.
const (
	WrapKMS     = 4
	WrapTransit = 5
	WrapTPM     = 6
)

// MaxProviderWrapped is the maximum size of a secret that a Provider has wrapped.
const MaxProviderWrapped = 8 << 10

// WrapHead returns the bytes that begin a wrapped secret of the given kind.
func WrapHead(kind byte) []byte { return []byte{wrapVersion, kind} }

// WrapBody returns what follows WrapHead(kind) in wrapped. It returns ErrWrongKEK if wrapped is of
// another kind.
func WrapBody(wrapped []byte, kind byte) ([]byte, error) {
	if err := checkWrapKind(wrapped, kind); err != nil {
		return nil, err
	}
	return wrapped[2:], nil
}

// symmetricKEK is a KEK of 32 uniformly random bytes from any source.
type symmetricKEK struct {
	id    string
	where string
	key   Secret
}

// newSymmetricKEK returns a KEK that takes ownership of key.
func newSymmetricKEK(provider, where string, key []byte) (*symmetricKEK, error) {
	if len(key) != keySize {
		return nil, fmt.Errorf("%s: the key must have %d bytes, but has %d", where, keySize, len(key))
	}
	if lowEntropy(key) {
		return nil, fmt.Errorf("%s: the key is not random", where)
	}
	fp, err := hkdf.Expand(sha512.New, key, "holdfast.dev/kek-id@v1", 8)
	if err != nil {
		return nil, err
	}
	return &symmetricKEK{id: provider + ":" + hex.EncodeToString(fp), where: where, key: NewSecret(key)}, nil
}

// lowEntropy reports whether a key is obviously not random. The probability that 32 random bytes
// contain fewer than 12 distinct values is below 2^-70.
func lowEntropy(key []byte) bool {
	var seen [256]bool
	n := 0
	for _, b := range key {
		if !seen[b] {
			seen[b] = true
			n++
		}
	}
	return n < 12
}

// ID returns the key's provider and fingerprint.
func (k *symmetricKEK) ID() string { return k.id }

// String returns the key's source and ID.
func (k *symmetricKEK) String() string { return k.where + " (key " + k.id + ")" }

// Wrap encrypts plaintext with a key that is derived for this call only.
func (k *symmetricKEK) Wrap(ctx context.Context, plaintext, aad []byte) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return wrapWith(k.key.Reveal(), []byte{wrapVersion, wrapSymmetric}, freshSalt(), plaintext, aad)
}

// Unwrap reverses Wrap.
func (k *symmetricKEK) Unwrap(ctx context.Context, wrapped, aad []byte) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := checkWrapKind(wrapped, wrapSymmetric); err != nil {
		return nil, err
	}
	return unwrapWith(k.key.Reveal(), wrapped[:2], wrapped[2:], aad)
}

func checkWrapKind(wrapped []byte, kind byte) error {
	if len(wrapped) < 2 {
		return fmt.Errorf("%w: the wrapped key has only %d bytes", ErrCorrupt, len(wrapped))
	}
	if wrapped[0] != wrapVersion {
		return fmt.Errorf("%w: unsupported wrapped key version %d", ErrCorrupt, wrapped[0])
	}
	if wrapped[1] != kind {
		return ErrWrongKEK
	}
	return nil
}

func freshSalt() (salt [saltSize]byte) {
	_, _ = rand.Read(salt[:]) // never fails; crypto/rand crashes the program instead
	return salt
}

// wrapKeys derives the key and commitment for one Wrap call. head is authenticated because it is an
// input to the derivation.
func wrapKeys(prk, head, salt []byte) (aead cipher.AEAD, commitment []byte, err error) {
	okm, err := hkdf.Expand(sha512.New, prk, "holdfast.dev/kek-wrap@v1\x00"+string(head)+string(salt), keySize+commitmentSize)
	if err != nil {
		return nil, nil, err
	}
	aead, err = randomNonceGCM(okm[:keySize])
	return aead, okm[keySize:], err
}

func randomNonceGCM(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

func wrapWith(prk, head []byte, salt [saltSize]byte, plaintext, aad []byte) ([]byte, error) {
	aead, commitment, err := wrapKeys(prk, head, salt[:])
	if err != nil {
		return nil, err
	}
	out := append([]byte(nil), head...)
	out = append(out, salt[:]...)
	out = append(out, commitment...)
	return aead.Seal(out, nil, plaintext, aad), nil
}

// unwrapWith decrypts rest, which consists of the salt, the commitment and the AEAD output.
func unwrapWith(prk, head, rest, aad []byte) ([]byte, error) {
	if len(rest) < saltSize+commitmentSize+nonceSize+tagSize {
		return nil, fmt.Errorf("%w: the wrapped key is truncated", ErrCorrupt)
	}
	aead, commitment, err := wrapKeys(prk, head, rest[:saltSize])
	if err != nil {
		return nil, err
	}
	if subtle.ConstantTimeCompare(commitment, rest[saltSize:saltSize+commitmentSize]) != 1 {
		return nil, ErrWrongKEK
	}
	plain, err := aead.Open(nil, nil, rest[saltSize+commitmentSize:], aad)
	if err != nil {
		return nil, ErrTampered
	}
	return plain, nil
}

const (
	keyTextPrefix = "holdfast-kek-1:"
	keyTextMax    = 4096
)

func keyChecksum(key []byte) []byte {
	sum := sha256.Sum256(append([]byte("holdfast kek checksum v1"), key...))
	return sum[:4]
}

// formatKey returns the text form of a key: a prefix followed by the key and its checksum in
// base64url.
func formatKey(key []byte) string {
	return keyTextPrefix + base64.RawURLEncoding.EncodeToString(append(append([]byte(nil), key...), keyChecksum(key)...))
}

var errKeyText = errors.New("expected one line: " + keyTextPrefix + "…, or 32 random bytes as base64 or as 64 hexadecimal digits (openssl rand -base64 32)")

// parseKey parses a key from text. Blank lines and lines that start with # are ignored, and exactly
// one line must remain. A raw 32-byte key is rejected, because raw bytes cannot be distinguished
// from a 32-character passphrase.
func parseKey(text []byte) ([]byte, error) {
	text = secretText(text)
	if len(text) > keyTextMax {
		return nil, fmt.Errorf("the input is too long for a key (%d bytes): %w", len(text), errKeyText)
	}
	lines := keyLines(text)
	if len(lines) > 1 {
		return nil, fmt.Errorf("found more than one line: %w", errKeyText)
	}
	if len(lines) == 0 {
		return nil, fmt.Errorf("no key found: %w", errKeyText)
	}
	line := lines[0]
	if own, ok := strings.CutPrefix(line, keyTextPrefix); ok {
		b, err := base64.RawURLEncoding.Strict().DecodeString(own)
		if err != nil || len(b) != keySize+4 {
			return nil, errors.New("the key is truncated or mistyped")
		}
		if subtle.ConstantTimeCompare(keyChecksum(b[:keySize]), b[keySize:]) != 1 {
			return nil, errors.New("the key's checksum is wrong: the key is mistyped or corrupt")
		}
		return b[:keySize], nil
	}
	if b, err := hex.DecodeString(line); err == nil && len(b) == keySize {
		return b, nil
	}
	if b, err := base64.StdEncoding.Strict().DecodeString(line); err == nil && len(b) == keySize {
		return b, nil
	}
	return nil, errKeyText
}

// describe returns a description of k for error messages.
func describe(k KEK) string {
	if s, ok := k.(fmt.Stringer); ok {
		return s.String()
	}
	return "key " + k.ID()
}

// subject is like describe, for a message that also contains an error from k. A provider's errors
// already name the provider.
func subject(k KEK) string {
	if _, ok := k.(Provider); ok {
		return "the key provider"
	}
	return describe(k)
}
