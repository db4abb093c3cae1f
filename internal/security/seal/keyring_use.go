package seal

import (
	"cmp"
	"crypto/hkdf"
	"crypto/sha512"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
)

// Generation returns the number of the root key that encrypts new files.
func (k *Keyring) Generation() uint32 {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.file.active
}

// Generations returns the numbers of the generations in the keyring, oldest first.
func (k *Keyring) Generations() []uint32 {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return slices.Sorted(maps.Keys(k.gens))
}

func (k *Keyring) storeID() [16]byte {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.file.store
}

// Fingerprint returns 16 hexadecimal digits that identify the root key without revealing any key
// material.
func (k *Keyring) Fingerprint() string {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.gens[k.file.active].fingerprint
}

// successor returns a copy of the current keyring file with the next sequence number.
func (k *Keyring) successor() *ringFile {
	k.mu.RLock()
	defer k.mu.RUnlock()
	f := *k.file
	f.sequence++
	f.slots = slices.Clone(f.slots)
	f.gens = slices.Clone(f.gens)
	return &f
}

// place returns path relative to the keyring's directory, which is what the file's key is bound to.
func (k *Keyring) place(path string) (string, error) {
	place, ok := placeBelow(k.dir, path)
	if !ok {
		return "", fmt.Errorf("%s is outside %s: encrypted files are bound to their path in the data directory", path, filepath.ToSlash(k.dir))
	}
	return place, nil
}

// sequence returns the KEYRING's sequence number, which increases with every rewrite. Every sealed
// file records the sequence number, so that a rollback to an older KEYRING is detected.
func (k *Keyring) sequence() uint64 {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.file.sequence
}

// classKey returns the key from which the file keys for h's class and generation are derived.
func (k *Keyring) classKey(path string, h header) ([]byte, error) {
	k.mu.RLock()
	defer k.mu.RUnlock()
	if h.store != k.file.store {
		return nil, corruptAt(ErrTampered, path, 16, "the file belongs to another store")
	}
	if h.incarnation != k.file.incarnation {
		return nil, corruptAt(ErrTampered, path, 32, "the file belongs to incarnation %d of this store, but the current incarnation is %d", h.incarnation, k.file.incarnation)
	}
	g := cmp.Or(k.gens[h.generation], k.destroyed[h.generation])
	if g == nil {
		kind := ErrTampered
		if h.generation > k.file.active {
			kind = ErrRolledBack
		}
		return nil, corruptAt(kind, path, 12, "the file's root key generation %d is not in the keyring, whose newest generation is %d", h.generation, k.file.active)
	}
	return g.classes[h.class].Reveal(), nil
}

// checkSequence returns an error if a file's authenticated sequence number is newer than the
// keyring's.
func (k *Keyring) checkSequence(path string, sequence uint64) error {
	if own := k.sequence(); sequence > own {
		return corruptAt(ErrRolledBack, path, 36, "the file was written with keyring sequence %d, but the keyring has sequence %d: restore the newest KEYRING", sequence, own)
	}
	return nil
}

// fileKeys derives the key material for one file. label separates the formats, and extra is the
// number of bytes to derive in addition to the key and commitment.
func fileKeys(inputKey []byte, label string, salt, context []byte, extra int) (key, middle, commitment []byte, err error) {
	info := make([]byte, 0, len(label)+1+len(salt)+len(context))
	info = append(append(info, label...), 0)
	info = append(append(info, salt...), context...)
	okm, err := hkdf.Expand(sha512.New, inputKey, string(info), keySize+extra+commitmentSize)
	if err != nil {
		return nil, nil, nil, err
	}
	return okm[:keySize], okm[keySize : keySize+extra], okm[keySize+extra:], nil
}
