package seal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
)

// The product does not call these methods. Tests use them to write and read every state that the
// keyring format allows.

// StoreUUID returns the random id that the store got when it was created.
func (k *Keyring) StoreUUID() [16]byte {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.file.store
}

// RemoveSlot removes the slot with that id. remaining has to open another slot; otherwise nothing is removed. An old copy of the KEYRING
// still opens with the removed key; if that matters, create a new store.
func (k *Keyring) RemoveSlot(id uint32, remaining KEK) error {
	k.change.Lock()
	defer k.change.Unlock()
	f := k.successor()
	i := slices.IndexFunc(f.slots, func(s ringSlot) bool { return s.id == id })
	if i < 0 {
		return fault.New(fault.NotFound, "the keyring has no such slot")
	}
	if len(f.slots) == 1 {
		return errors.New("the last slot is not removed: nothing would open the keyring")
	}
	f.slots = slices.Delete(f.slots, i, i+1)
	if _, err := unlock(f, []KEK{remaining}); err != nil {
		return fmt.Errorf("slot %d is not removed, because no given key opens another slot: %w", id, err)
	}
	return k.store(f, remaining)
}

// Rotate creates a new root key, which seals every file and secret from now on. Files under older root keys stay readable.
func (k *Keyring) Rotate() error {
	k.change.Lock()
	defer k.change.Unlock()
	f := k.successor()
	if len(f.gens) >= maxGenerations || f.gens[len(f.gens)-1].number == math.MaxUint32 {
		return errors.New("the keyring has no generation left")
	}
	root := make([]byte, keySize)
	_, _ = rand.Read(root)
	defer clear(root)
	for i := range f.gens {
		f.gens[i].state = stateReadable
	}
	g, err := makeGen(f, f.gens[len(f.gens)-1].number+1, stateActive, k.ringKey.Reveal(), root)
	if err != nil {
		return err
	}
	f.gens = append(f.gens, g)
	f.active = g.number
	return k.store(f)
}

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
