package seal

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"sync"
)

// Boxes holds several keys. It encrypts small secrets with the active key and decrypts them with
// any of the keys. It is safe for concurrent use.
type Boxes struct {
	mu    sync.Mutex
	boxes []*Box // the active key is last
}

// NewBoxes returns Boxes for the concatenated keys, each of which must be 32 uniformly random
// bytes. The last key is active.
func NewBoxes(keys []byte) (*Boxes, error) {
	b := &Boxes{}
	if _, err := b.Add(keys); err != nil {
		return nil, err
	}
	if len(b.boxes) == 0 {
		return nil, errors.New("no encryption key was given")
	}
	return b, nil
}

// Keys returns all keys in the format that NewBoxes accepts.
func (b *Boxes) Keys() []byte {
	var out []byte
	for _, x := range b.all() {
		out = append(out, x.key.Reveal()...)
	}
	return out
}

func (b *Boxes) all() []*Box {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.boxes)
}

// Add adds the keys that are not already in b, for decryption only. Add reports whether any key was
// added.
func (b *Boxes) Add(keys []byte) (added bool, err error) {
	if len(keys)%keySize != 0 {
		return false, fmt.Errorf("the key data length must be a multiple of %d bytes, got %d", keySize, len(keys))
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	var missing []*Box
	for key := range slices.Chunk(keys, keySize) {
		same := func(x *Box) bool { return bytes.Equal(x.key.Reveal(), key) }
		if slices.ContainsFunc(b.boxes, same) || slices.ContainsFunc(missing, same) {
			continue
		}
		x, err := NewBox(NewSecret(key))
		if err != nil {
			return false, err
		}
		missing = append(missing, x)
	}
	b.boxes = append(missing, b.boxes...)
	return len(missing) > 0, nil
}

// Use makes the named key the active key. It returns false if there is no such key.
func (b *Boxes) Use(name string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	at := slices.IndexFunc(b.boxes, func(x *Box) bool { return x.Name() == name })
	if at < 0 {
		return false
	}
	used := b.boxes[at]
	b.boxes = append(slices.Delete(slices.Clone(b.boxes), at, at+1), used)
	return true
}

// ActiveName returns the name of the active key.
func (b *Boxes) ActiveName() string { return b.active().Name() }

func (b *Boxes) active() *Box {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.boxes[len(b.boxes)-1]
}

// Seal is like Box.Seal and uses the active key.
func (b *Boxes) Seal(purpose, place string, plaintext []byte) ([]byte, error) {
	return b.active().Seal(purpose, place, plaintext)
}

// Open decrypts a value that was sealed with any of the keys.
func (b *Boxes) Open(purpose, place string, sealed []byte) ([]byte, error) {
	var first error
	for _, x := range slices.Backward(b.all()) {
		plain, err := x.Open(purpose, place, sealed)
		if err == nil {
			return plain, nil
		}
		if first == nil {
			first = err
		}
	}
	return nil, first
}

// Reseal re-encrypts a value with the active key. changed is false if the value was already
// encrypted with the active key.
func (b *Boxes) Reseal(purpose, place string, sealed []byte) (out []byte, changed bool, err error) {
	newest := b.active()
	if _, err := newest.Open(purpose, place, sealed); err == nil {
		return sealed, false, nil
	}
	plain, err := b.Open(purpose, place, sealed)
	if err != nil {
		return nil, false, err
	}
	out, err = newest.Seal(purpose, place, plain)
	return out, err == nil, err
}

// Name returns 16 hexadecimal digits that identify the box's key without revealing any key
// material.
func (b *Box) Name() string {
	print, err := expand(b.key.Reveal(), "name", 8)
	if err != nil {
		panic(err) // expand fails only for an invalid length
	}
	return hex.EncodeToString(print)
}
