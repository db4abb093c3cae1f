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

// Generation returns the number of the root key that seals new files.
func (k *Keyring) Generation() uint32 {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.file.active
}

// Fingerprint returns 16 hexadecimal digits that identify the root key without revealing anything about it.
func (k *Keyring) Fingerprint() string {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.gens[k.file.active].print
}

// Slots lists the keys that open the keyring.
func (k *Keyring) Slots() []Slot {
	k.mu.RLock()
	defer k.mu.RUnlock()
	slots := make([]Slot, len(k.file.slots))
	for i, s := range k.file.slots {
		slots[i] = Slot{ID: s.id, KEKID: s.kekID}
	}
	return slots
}

// AddSlot adds a slot, so that kek opens the keyring too. The slot is durable when AddSlot returns.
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
		return Slot{}, errors.New("the keyring has no slot number left")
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

// successor returns a copy of the ring in use with the next sequence number.
func (k *Keyring) successor() *ringFile {
	k.mu.RLock()
	defer k.mu.RUnlock()
	f := *k.file
	f.sequence++
	f.slots = slices.Clone(f.slots)
	f.gens = slices.Clone(f.gens)
	return &f
}

// place returns the place to which the key of the file at path is bound.
func (k *Keyring) place(path string) (string, error) {
	place, ok := placeBelow(k.dir, path)
	if !ok {
		return "", fmt.Errorf("%s is not below %s: files are sealed for their place in the data directory", path, filepath.ToSlash(k.dir))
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

// sequence returns how often the KEYRING was rewritten. Every file stores it, so that the return of an older KEYRING is noticed.
func (k *Keyring) sequence() uint64 {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.file.sequence
}

// classKey returns the key from which files with h's class and generation derive theirs.
func (k *Keyring) classKey(path string, h header) ([]byte, error) {
	k.mu.RLock()
	defer k.mu.RUnlock()
	if h.store != k.file.store {
		return nil, damaged(ErrTampered, path, 16, "it belongs to another store")
	}
	if h.incarnation != k.file.incarnation {
		return nil, damaged(ErrTampered, path, 32, "it belongs to incarnation %d of this store, which is in incarnation %d", h.incarnation, k.file.incarnation)
	}
	g := k.gens[h.generation]
	if g == nil {
		kind := ErrTampered
		if h.generation > k.file.active {
			kind = ErrRolledBack
		}
		return nil, damaged(kind, path, 12, "its root key generation %d is not in the keyring, whose newest is %d", h.generation, k.file.active)
	}
	return g.classes[h.class].Reveal(), nil
}

// checkSequence compares the keyring with the authenticated sequence number in a file.
func (k *Keyring) checkSequence(path string, sequence uint64) error {
	if own := k.sequence(); sequence > own {
		return damaged(ErrRolledBack, path, 36, "it was written under keyring number %d, but this is number %d: restore the newest KEYRING", sequence, own)
	}
	return nil
}

// fileKeys derives one file's key material: label keeps the formats apart, extra is the length besides key and commitment.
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
