package providertest

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
)

// UseFixedKey makes the plugin encrypt with a key that is derived from id alone. A plugin in a
// later process can therefore decrypt the result, as golden data requires.
func (k *KMS) UseFixedKey(id string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	key := sha256.Sum256([]byte(id))
	block, err := aes.NewCipher(key[:])
	must(k.t, err)
	aead, err := cipher.NewGCMWithRandomNonce(block)
	must(k.t, err)
	k.keys.current = id
	k.keys.byID[id] = kmsKey{AEAD: aead, annotations: map[string][]byte{"plugin.example.com": []byte(id)}}
}
