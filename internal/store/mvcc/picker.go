package mvcc

import (
	"bytes"
	"slices"
)

// Picker reads the current values of a few keys from the rows of a snapshot, without storing the
// other rows.
type Picker struct {
	space SpaceID
	keys  [][]byte
	found map[string][]byte // nil for a deleted key
}

// NewPicker returns a Picker for keys of a space.
func NewPicker(space SpaceID, keys [][]byte) *Picker {
	return &Picker{space: space, keys: keys, found: map[string][]byte{}}
}

// Reset forgets the rows that were added.
func (p *Picker) Reset() { clear(p.found) }

// Add examines a row. The rows must be in order, so that the newest version of a key comes first.
func (p *Picker) Add(key, value []byte) error {
	if !inTable(key, p.space, tableVersions) {
		return nil
	}
	var buf [64]byte
	for _, wanted := range p.keys {
		if _, done := p.found[string(wanted)]; done || !bytes.Equal(key[:Split(key)], appendPrefix(buf[:0], p.space, wanted)) {
			continue
		}
		var r record
		if err := readVersion(&r, pickedRow{key, value}, true); err != nil {
			return err
		}
		p.found[string(wanted)] = bytes.Clone(r.value)
	}
	return nil
}

// Set records a later change of a key in a space. A nil value deletes the key.
func (p *Picker) Set(space SpaceID, key, value []byte) {
	if space == p.space && slices.ContainsFunc(p.keys, func(wanted []byte) bool { return bytes.Equal(wanted, key) }) {
		p.found[string(key)] = bytes.Clone(value)
	}
}

// Value returns the value of a key, or nil if it does not exist. It never fails.
func (p *Picker) Value(key []byte) ([]byte, error) { return p.found[string(key)], nil }

type pickedRow struct{ key, value []byte }

func (r pickedRow) Key() []byte   { return r.key }
func (r pickedRow) Value() []byte { return r.value }
func (pickedRow) Err() error      { return nil }
