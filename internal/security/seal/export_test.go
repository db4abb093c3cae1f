package seal

import (
	"encoding/binary"
	"fmt"
)

// The product does not call these methods. Tests use them to write and read every state that the
// keyring format allows.

// SealBytes seals a small secret for its purpose and the place that will hold it. Only OpenBytes of this keyring opens the result, with
// the same purpose and place.
func (k *Keyring) SealBytes(purpose, place string, plaintext []byte) ([]byte, error) {
	k.mu.RLock()
	active, box := k.file.active, k.gens[k.file.active].box
	k.mu.RUnlock()
	sealed, err := box.Seal(purpose, place, plaintext)
	if err != nil {
		return nil, err
	}
	return append(binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(sealed)), active), sealed...), nil
}

// OpenBytes undoes SealBytes.
func (k *Keyring) OpenBytes(purpose, place string, sealed []byte) ([]byte, error) {
	if len(sealed) < 4 {
		return nil, fmt.Errorf("sealed %s: %w", purpose, ErrCorrupt)
	}
	n := binary.BigEndian.Uint32(sealed)
	k.mu.RLock()
	g := k.gens[n]
	k.mu.RUnlock()
	if g == nil {
		return nil, fmt.Errorf("sealed %s: root key generation %d is not in the keyring: %w", purpose, n, ErrCorrupt)
	}
	return g.box.Open(purpose, place, sealed[4:])
}

// EnvKEK reads a key from an environment variable.
func EnvKEK(name string) (KEK, error) { return kekOf(EnvText(name)) }

// CredentialKEK reads a key from a systemd credential.
func CredentialKEK(name string) (KEK, error) { return kekOf(CredentialText(name)) }
