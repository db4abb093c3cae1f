package mvcc

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"iter"
	"slices"

	"holdfast.dev/holdfast/internal/base/ordered"
	"holdfast.dev/holdfast/internal/store/storage"
)

// packedDeletions holds the deletions that a batch makes after its overlay has become crowded. A
// small request can delete any number of keys, and an overlay entry with its rows in the storage
// batch takes more than a kilobyte. A packed deletion takes the key and about 30 bytes, and its rows
// are generated while the engine applies the batch.
//
// Only a key without an overlay entry is packed, so the deleted version is the one in the engine,
// and no key is packed twice. If a later request touches the key, the overlay adopts the deletion.
// The rows, events and results are the same as without packing.
type packedDeletions struct {
	chunks [][]byte // encoded deletions in the order of the batch
	n      int

	sorted   ordered.Set[position] // deletions in key order, as of the last call of sort
	unsorted position              // first deletion that is not in sorted
}

// position is the start of an encoded deletion.
type position struct{ chunk, offset uint32 }

// deletion is one packed deletion. It is encoded as
//
//	adopted(1) uv(len(key)) key uv(len(prevHeader)) prevHeader numbers
type deletion struct {
	logRow
	ordinal int64 // of its row in table x
	lease   int64 // of the deleted version
	adopted bool  // the overlay accounts for the net effect on the key
}

func (d *deletion) tombstone() record { return record{mod: d.rev, sub: d.sub} }

func (p *packedDeletions) add(d *deletion) {
	numbers := [...]int64{d.rev, int64(d.sub), d.rev - d.prevRev, int64(d.prevSub), d.garbage, d.ordinal, d.lease}
	most := 1 + len(d.key) + len(d.prevHeader) + (2+len(numbers))*binary.MaxVarintLen64
	last := len(p.chunks) - 1
	if last < 0 || cap(p.chunks[last])-len(p.chunks[last]) < most {
		size := min(minChunk*(last+2), maxChunk) // a queued event keeps its whole chunk alive
		p.chunks, last = append(p.chunks, make([]byte, 0, max(most, size))), last+1
	}
	b := append(p.chunks[last], 0)
	for _, field := range [...][]byte{d.key, d.prevHeader} {
		b = append(binary.AppendUvarint(b, uint64(len(field))), field...)
	}
	for _, n := range numbers {
		b = binary.AppendUvarint(b, uint64(n))
	}
	p.chunks[last] = b
	p.n++
}

// cutField splits b after a field that begins with its length.
func cutField(b []byte) (field, rest []byte) {
	size, n := binary.Uvarint(b)
	return b[n:][:size:size], b[n:][size:]
}

func (p *packedDeletions) key(at position) []byte {
	key, _ := cutField(p.chunks[at.chunk][at.offset+1:])
	return key
}

// decode reads the deletion at a position into d, and returns the position after it.
func (p *packedDeletions) decode(at position, d *deletion) position {
	b := p.chunks[at.chunk][at.offset:]
	d.adopted, d.deleted, d.hasPrev = b[0] != 0, true, true
	d.key, b = cutField(b[1:])
	d.prevHeader, b = cutField(b)
	number := func() int64 {
		v, n := binary.Uvarint(b)
		b = b[n:]
		return int64(v)
	}
	d.rev, d.sub = number(), uint32(number())
	d.prevRev, d.prevSub = d.rev-number(), uint32(number())
	d.garbage, d.ordinal, d.lease = number(), number(), number()
	return position{at.chunk, uint32(len(p.chunks[at.chunk]) - len(b))}
}

// from iterates over the deletions from a position on, in the order of the batch. It reuses the
// deletion that it yields.
func (p *packedDeletions) from(at position) iter.Seq2[position, *deletion] {
	return func(yield func(position, *deletion) bool) {
		var d deletion
		for at := at; int(at.chunk) < len(p.chunks); at = (position{chunk: at.chunk + 1}) {
			for int(at.offset) < len(p.chunks[at.chunk]) {
				next := p.decode(at, &d)
				if !yield(at, &d) {
					return
				}
				at = next
			}
		}
	}
}

func (p *packedDeletions) all() iter.Seq2[position, *deletion] { return p.from(position{}) }

func (p *packedDeletions) below(key []byte) func(position) bool {
	return func(at position) bool { return bytes.Compare(p.key(at), key) < 0 }
}

// sort makes the deletions added so far visible to find and within.
func (p *packedDeletions) sort() {
	if p.sorted.Len() == p.n {
		return
	}
	for at, d := range p.from(p.unsorted) {
		p.sorted.Insert(at, p.below(d.key))
	}
	last := len(p.chunks) - 1
	p.unsorted = position{uint32(last), uint32(len(p.chunks[last]))}
}

// find returns the position of the deletion of key.
func (p *packedDeletions) find(key []byte) (position, bool) {
	if p.sorted.Len() == 0 {
		return position{}, false
	}
	c := p.sorted.Walk(p.below(key), nil)
	at, ok := c.Value()
	return at, ok && bytes.Equal(p.key(at), key)
}

// hides reports whether key was deleted at or before rev.
func (p *packedDeletions) hides(key []byte, rev int64) bool {
	at, ok := p.find(key)
	if !ok {
		return false
	}
	var d deletion
	p.decode(at, &d)
	return d.rev <= rev
}

// adopt returns the tombstone of key, if key was deleted, for the key's new overlay entry.
func (p *packedDeletions) adopt(key []byte) (record, bool) {
	at, ok := p.find(key)
	if !ok {
		return record{}, false
	}
	var d deletion
	p.decode(at, &d)
	p.chunks[at.chunk][at.offset] = 1
	return d.tombstone(), true
}

// within iterates over the deletions in span, in key order. It reuses the deletion that it yields.
func (p *packedDeletions) within(span storage.Span) iter.Seq2[position, *deletion] {
	return func(yield func(position, *deletion) bool) {
		var d deletion
		for c := p.sorted.Walk(p.below(span.Start), nil); ; c.Next() {
			at, ok := c.Value()
			if !ok {
				return
			}
			if p.decode(at, &d); !span.Contains(d.key) || !yield(at, &d) {
				return
			}
		}
	}
}

// detachment is a deletion that detaches a key from a lease.
type detachment struct {
	lease int64
	at    position
}

// detached returns the detachments in the order of table a.
func (p *packedDeletions) detached() []detachment {
	var found []detachment
	for at, d := range p.within(storage.Span{}) {
		if d.lease != 0 && !d.adopted {
			if found == nil {
				found = make([]detachment, 0, p.n)
			}
			found = append(found, detachment{d.lease, at})
		}
	}
	slices.SortFunc(found, func(a, b detachment) int {
		if a.lease != b.lease {
			return cmp.Compare(a.lease, b.lease)
		}
		return bytes.Compare(p.key(a.at), p.key(b.at))
	})
	return found
}

// rows returns the rows of the deletions in the order of their keys. All deletions must be sorted.
func (p *packedDeletions) rows(id SpaceID) iter.Seq[storage.Row] {
	detached := p.detached()
	return func(yield func(storage.Row) bool) {
		var k, v []byte
		for _, d := range detached {
			if k = appendAttachedKey(k[:0], id, d.lease, p.key(d.at)); !yield(storage.Row{Key: k, Delete: true}) {
				return
			}
		}
		v = append(v, flagTombstone)
		for _, d := range p.within(storage.Span{}) {
			if k = appendVersionKey(k[:0], id, d.key, d.rev, d.sub); !yield(storage.Row{Key: k, Value: v}) {
				return
			}
		}
		for _, d := range p.within(storage.Span{}) {
			if k = appendLiveKey(k[:0], id, d.key); !d.adopted && !yield(storage.Row{Key: k, Delete: true}) {
				return
			}
		}
		for _, d := range p.all() {
			k, v = appendStampKey(k[:0], id, tableLog, d.rev, d.sub), d.appendValue(v[:0])
			if !yield(storage.Row{Key: k, Value: v}) {
				return
			}
		}
		for _, d := range p.all() {
			event := keyEventRow{ordinal: d.ordinal, key: d.key}
			k, v = appendStampKey(k[:0], id, tableKeyEvents, d.rev, d.sub), event.appendValue(v[:0])
			if !yield(storage.Row{Key: k, Value: v}) {
				return
			}
		}
	}
}
