package keyprovider

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha512"
	"crypto/subtle"
	"slices"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/seal"
)

const (
	keySize        = 32
	commitmentSize = 32
	boxOverhead    = 12 + 16 // nonce and tag
)

// An envelope is a parsed wrapped secret.
type envelope struct {
	header     []byte // everything before the commitment
	blob       []byte
	commitment []byte
	box        []byte // nonce, ciphertext and tag
}

// derive expands the key that the provider protects. The commitment distinguishes a wrong key from
// a modified secret, even if the provider does not authenticate its ciphertexts.
func derive(key []byte) (aead cipher.AEAD, commitment []byte, err error) {
	okm, err := hkdf.Expand(sha512.New, key, "holdfast.dev/provider-wrap@v1", keySize+commitmentSize)
	if err != nil {
		return nil, nil, err
	}
	defer clear(okm[:keySize])
	block, err := aes.NewCipher(okm[:keySize])
	if err != nil {
		return nil, nil, err
	}
	aead, err = cipher.NewGCMWithRandomNonce(block)
	return aead, okm[keySize:], err
}

func encodeEnvelope(kind byte, blob, key, plaintext, aad []byte) ([]byte, error) {
	aead, commitment, err := derive(key)
	if err != nil {
		return nil, err
	}
	header := wire.AppendBytes(seal.WrapHead(kind), blob)
	return aead.Seal(slices.Concat(header, commitment), nil, plaintext, slices.Concat(header, aad)), nil
}

// parseEnvelope parses a wrapped secret. The result does not alias wrapped.
func parseEnvelope(kind byte, wrapped []byte) (envelope, error) {
	wrapped = bytes.Clone(wrapped)
	body, err := seal.WrapBody(wrapped, kind)
	if err != nil {
		return envelope{}, err
	}
	r := wire.Reader{B: body}
	e := envelope{blob: r.Bytes()}
	e.header = wrapped[:len(wrapped)-len(r.B)]
	e.commitment = r.Take(commitmentSize)
	e.box = r.B
	if r.Bad || len(e.box) < boxOverhead || len(wrapped) > seal.MaxProviderWrapped {
		return envelope{}, corrupt("the wrapped key has an invalid length")
	}
	return e, nil
}

func (e envelope) commitsTo(key []byte) bool {
	if len(key) != keySize {
		return false
	}
	_, commitment, err := derive(key)
	return err == nil && subtle.ConstantTimeCompare(commitment, e.commitment) == 1
}

func (e envelope) open(key, aad []byte) ([]byte, error) {
	aead, _, err := derive(key)
	if err != nil {
		return nil, err
	}
	plaintext, err := aead.Open(nil, nil, e.box, slices.Concat(e.header, aad))
	if err != nil {
		return nil, seal.ErrTampered.WithHint("the key slot was modified or copied from another directory; use another slot, such as a recovery code")
	}
	return plaintext, nil
}
