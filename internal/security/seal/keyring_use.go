package seal

import (
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha512"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
)

// Generation returns the number of the root key that encrypts new files.
func (k *Keyring) Generation() uint32 {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.file.active
}

// Fingerprint returns 16 hexadecimal digits that identify the root key without revealing any key
// material.
func (k *Keyring) Fingerprint() string {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.gens[k.file.active].fingerprint
}

// Slots returns the slots of the KEKs that unlock the keyring.
func (k *Keyring) Slots() []Slot {
	k.mu.RLock()
	defer k.mu.RUnlock()
	slots := make([]Slot, len(k.file.slots))
	for i, s := range k.file.slots {
		slots[i] = Slot{ID: s.id, KEKID: s.kekID}
	}
	return slots
}

// AddSlot adds a slot so that kek also unlocks the keyring. The slot is durable when AddSlot
// returns.
func (k *Keyring) AddSlot(kek KEK) (Slot, error) {
	k.change.Lock()
	defer k.change.Unlock()
	if err := k.checkKEK(kek); err != nil {
		return Slot{}, err
	}
	f := k.successor()
	if len(f.slots) >= maxSlots {
		return Slot{}, fmt.Errorf("the keyring already has %d slots, which is the maximum", maxSlots)
	}
	last := f.slots[len(f.slots)-1].id
	if last == math.MaxUint32 {
		return Slot{}, errors.New("the keyring has run out of slot numbers")
	}
	s, err := makeSlot(f, last+1, kek, k.ringKey.Reveal())
	if err != nil {
		return Slot{}, err
	}
	f.slots = append(f.slots, s)
	if err := k.store(f, kek); err != nil {
		return Slot{}, err
	}
	return Slot{ID: s.id, KEKID: s.kekID}, nil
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

// newHeader returns the header of a file that is about to be written.
func (k *Keyring) newHeader(format uint8, c class, number uint64) header {
	k.mu.RLock()
	defer k.mu.RUnlock()
	h := header{format: format, class: c, generation: k.file.active, store: k.file.store, incarnation: k.file.incarnation, number: number}
	if format == formatObject {
		h.number = k.file.sequence
	}
	_, _ = rand.Read(h.file[:])
	return h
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
	g := k.gens[h.generation]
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

func (k *Keyring) beginWriting(place string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.writing[place]++
}

func (k *Keyring) endWriting(place string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.writing[place]--; k.writing[place] <= 0 {
		delete(k.writing, place)
	}
}

func (k *Keyring) isWriting(place string) bool {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.writing[place] > 0
}
