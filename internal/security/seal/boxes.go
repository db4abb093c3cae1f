package seal

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"sync"
)

// Boxes seals small secrets under one of several keys, and opens what was sealed under any of them. It is safe for concurrent use.
type Boxes struct {
	mu    sync.Mutex
	boxes []*Box // the one that seals comes last
}

// NewBoxes returns Boxes over keys of 32 uniformly random bytes each, one after the other. The last one seals.
func NewBoxes(keys []byte) (*Boxes, error) {
	b := &Boxes{}
	if _, err := b.Add(keys); err != nil {
		return nil, err
	}
	if len(b.boxes) == 0 {
		return nil, errors.New("there is no key to seal with")
	}
	return b, nil
}

// Keys returns all keys, as NewBoxes takes them.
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

// Add adds the keys that are missing, for opening only. It reports whether there were any.
func (b *Boxes) Add(keys []byte) (added bool, err error) {
	if len(keys)%keySize != 0 {
		return false, fmt.Errorf("keys of %d bytes each have %d bytes together", keySize, len(keys))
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

// Use makes the key with that name the one that seals. It reports false if that key is missing.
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

// Seals returns the name of the key that seals.
func (b *Boxes) Seals() string { return b.newest().Name() }

func (b *Boxes) newest() *Box {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.boxes[len(b.boxes)-1]
}

// Seal encrypts plaintext for its purpose and place, as Box.Seal does.
func (b *Boxes) Seal(purpose, place string, plaintext []byte) ([]byte, error) {
	return b.newest().Seal(purpose, place, plaintext)
}

// Open undoes Seal, also if another key seals now.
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

// Reseal returns what was sealed under the key that seals now. changed is false if it was so already.
func (b *Boxes) Reseal(purpose, place string, sealed []byte) (out []byte, changed bool, err error) {
	newest := b.newest()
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

// Name returns 16 hexadecimal digits that identify the box's key without revealing anything about it.
func (b *Box) Name() string {
	print, err := expand(b.key.Reveal(), "name", 8)
	if err != nil {
		panic(err) // only a wrong length is an error
	}
	return hex.EncodeToString(print)
}
