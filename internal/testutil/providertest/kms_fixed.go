package providertest

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// UseFixedKey makes the plugin encrypt with a key that is derived from id alone. A plugin in a
// later process can therefore decrypt the result, as golden data requires.
func (k *KMS) UseFixedKey(id string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	key := sha256.Sum256([]byte(id))
	block, err := aes.NewCipher(key[:])
	testkit.Check(k.t, err)
	aead, err := cipher.NewGCMWithRandomNonce(block)
	testkit.Check(k.t, err)
	k.keys.current = id
	k.keys.byID[id] = kmsKey{AEAD: aead, annotations: map[string][]byte{"plugin.example.com": []byte(id)}}
}
