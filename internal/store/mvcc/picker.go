package mvcc

import (
	"bytes"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/store/storage"
)

// Picker reads the current values of a few keys from the rows of a snapshot, without storing the
// other rows.
type Picker struct {
	space SpaceID
	spans []storage.Span
	found map[string][]byte // nil for a deleted key
}

// NewPicker returns a Picker for the keys in spans of a space.
func NewPicker(space SpaceID, spans []storage.Span) *Picker {
	return &Picker{space: space, spans: spans, found: map[string][]byte{}}
}

// Reset forgets the rows that were added.
func (p *Picker) Reset() { clear(p.found) }

func (p *Picker) wants(key []byte) bool {
	return slices.ContainsFunc(p.spans, func(s storage.Span) bool { return s.Contains(key) })
}

// Add examines a row. The rows must be in order, so that the newest version of a key comes first.
func (p *Picker) Add(row, value []byte) error {
	if !inTable(row, p.space, tableVersions) {
		return nil
	}
	var buf [64]byte
	key := userKey(buf[:0], row)
	if _, done := p.found[string(key)]; done || !p.wants(key) {
		return nil
	}
	var r record
	if err := readVersion(&r, pickedRow{row, value}, true); err != nil {
		return err
	}
	p.found[string(key)] = bytes.Clone(r.value)
	return nil
}

// Set records a later change of a key in a space. A nil value deletes the key.
func (p *Picker) Set(space SpaceID, key, value []byte) {
	if space == p.space && p.wants(key) {
		p.found[string(key)] = bytes.Clone(value)
	}
}

// Rows returns the keys in a span, with their values. It never fails.
func (p *Picker) Rows(span storage.Span) (kvs []KV, err error) {
	for _, key := range slices.Sorted(maps.Keys(p.found)) {
		if value := p.found[key]; len(value) > 0 && span.Contains([]byte(key)) {
			kvs = append(kvs, KV{Key: []byte(key), Value: value})
		}
	}
	return kvs, nil
}

type pickedRow struct{ key, value []byte }

func (r pickedRow) Key() []byte   { return r.key }
func (r pickedRow) Value() []byte { return r.value }
func (pickedRow) Err() error      { return nil }
