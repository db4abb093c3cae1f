package kmskeys

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"io"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

// A ciphertext consists of the version, a salt, and the AES-256-GCM output including its tag. The
// AES key and nonce are derived from the key encryption key (KEK) and the salt. The key and nonce
// are therefore unique to each ciphertext, and there is no limit on the number of ciphertexts per
// KEK.
const (
	ciphertextVersion = 1
	saltSize          = 32
	tagSize           = 16
	nonceSize         = 12
	keySize           = 32
	ciphertextLimit   = 1024 // limit set by the KMS v2 protocol
	plaintextLimit    = ciphertextLimit - 1 - saltSize - tagSize

	ciphertextPurpose = "holdfast.dev/kms-ciphertext@v1\x00"
)

// ErrPlaintextSize is returned for a plaintext whose ciphertext would exceed the limit of KMS v2.
var ErrPlaintextSize = fault.New(fault.Invalid, "the plaintext is too long for a KMS ciphertext").
	WithHint("send at most %d bytes; KMS v2 encrypts the seeds of data keys, not the data itself", plaintextLimit)

// derive returns the cipher and nonce for one ciphertext.
func derive(kek []byte, id string, salt []byte) (cipher.AEAD, []byte, error) {
	okm, err := hkdf.Key(sha256.New, kek, salt, ciphertextPurpose+id, keySize+nonceSize)
	if err != nil {
		return nil, nil, err
	}
	block, err := aes.NewCipher(okm[:keySize])
	if err != nil {
		return nil, nil, err
	}
	aead, err := cipher.NewGCM(block)
	return aead, okm[keySize:], err
}

func associated(id string) []byte { return []byte(ciphertextPurpose + id) }

func sealCiphertext(rand io.Reader, kek []byte, id string, plain []byte) ([]byte, error) {
	if len(plain) > plaintextLimit {
		return nil, ErrPlaintextSize
	}
	out := make([]byte, 1+saltSize, 1+saltSize+len(plain)+tagSize)
	out[0] = ciphertextVersion
	if _, err := io.ReadFull(rand, out[1:]); err != nil {
		return nil, err
	}
	aead, nonce, err := derive(kek, id, out[1:])
	if err != nil {
		return nil, err
	}
	return aead.Seal(out, nonce, plain, associated(id)), nil
}

func openCiphertext(kek []byte, id string, sealed []byte) ([]byte, error) {
	if len(sealed) < 1+saltSize+tagSize || len(sealed) > ciphertextLimit || sealed[0] != ciphertextVersion {
		return nil, pkitypes.ErrCiphertext
	}
	aead, nonce, err := derive(kek, id, sealed[1:1+saltSize])
	if err != nil {
		return nil, err
	}
	plain, err := aead.Open(nil, nonce, sealed[1+saltSize:], associated(id))
	if err != nil {
		return nil, pkitypes.ErrCiphertext
	}
	return plain, nil
}
