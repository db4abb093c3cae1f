package audit

import (
	"cmp"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"slices"
)

// Proof verifies signed event lines, in any order, and reports missing events. The zero value is
// ready to use once Key is set.
type Proof struct {
	// Key returns the public key of an audit log, or nil if the key is unknown.
	Key func(record string) ed25519.PublicKey
	// Other counts the lines that contain no complete signed event. The sequence number of a
	// truncated event is reported as missing.
	Other int

	records map[string]*proven
}

type proven struct {
	newest Line
	seen   []proofEntry
}

// proofEntry holds an event's sequence number and a prefix of its signature. Identical events have
// identical signatures.
type proofEntry struct{ seq, signature uint64 }

// Span is an inclusive range of sequence numbers.
type Span struct{ First, Last uint64 }

// Proven is the verification result for one audit log.
type Proven struct {
	Newest   Line // the event with the highest sequence number
	First    uint64
	Events   uint64 // number of events, excluding duplicates
	Repeated uint64 // number of duplicate lines
	Missing  []Span
	Differ   []uint64 // sequence numbers shared by different events
}

// Complete reports whether the events from first to last have no gaps and no conflicting versions.
func (p Proven) Complete() bool { return len(p.Missing) == 0 && len(p.Differ) == 0 }

// Add verifies one line. It returns ErrForged, ErrUnknownKey or nil.
func (p *Proof) Add(text []byte) error {
	l, signature, err := ReadLine(text, p.Key)
	if errors.Is(err, ErrNoLine) {
		p.Other++
		return nil
	}
	if err != nil {
		return err
	}
	r := p.records[l.Record]
	if r == nil {
		r = &proven{}
		if p.records == nil {
			p.records = map[string]*proven{}
		}
		p.records[l.Record] = r
	}
	if l.Seq >= r.newest.Seq {
		r.newest = l
	}
	r.seen = append(r.seen, proofEntry{l.Seq, binary.BigEndian.Uint64(signature)})
	return nil
}

// Proven returns the verification result for each audit log seen so far.
func (p *Proof) Proven() (out []Proven) {
	for _, r := range p.records {
		slices.SortFunc(r.seen, func(a, b proofEntry) int {
			return cmp.Or(cmp.Compare(a.seq, b.seq), cmp.Compare(a.signature, b.signature))
		})
		x := Proven{Newest: r.newest, First: r.seen[0].seq}
		for i, e := range r.seen {
			switch {
			case i > 0 && e == r.seen[i-1]:
				x.Repeated++
				continue
			case i > 0 && e.seq == r.seen[i-1].seq:
				if n := len(x.Differ); n == 0 || x.Differ[n-1] != e.seq {
					x.Differ = append(x.Differ, e.seq)
				}
				continue
			case i > 0 && e.seq != r.seen[i-1].seq+1:
				x.Missing = append(x.Missing, Span{r.seen[i-1].seq + 1, e.seq - 1})
			}
			x.Events++
		}
		out = append(out, x)
	}
	slices.SortFunc(out, func(a, b Proven) int {
		return cmp.Or(cmp.Compare(a.Newest.Name, b.Newest.Name), cmp.Compare(a.Newest.Record, b.Newest.Record))
	})
	return out
}
