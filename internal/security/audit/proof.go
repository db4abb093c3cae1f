package audit

import (
	"cmp"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"slices"
)

// Proof collects signed lines of events and says whether any are missing. The order of the lines does not matter. The zero value with Key is ready.
type Proof struct {
	// Key returns the key of a record; nil: there is none.
	Key func(record string) ed25519.PublicKey
	// Other counts the lines without a whole signed event. If one was an event, its number is missing.
	Other int

	records map[string]*proven
}

type proven struct {
	newest Line
	seen   []proofEntry
}

// proofEntry has the number of an event and the beginning of its signature: the same event has the same signature.
type proofEntry struct{ seq, signature uint64 }

// Span is a range of numbers, both included.
type Span struct{ First, Last uint64 }

// Proven says what is proven of one record.
type Proven struct {
	Newest   Line // the event with the highest number
	First    uint64
	Events   uint64 // without repeated ones
	Repeated uint64 // lines that were there before
	Missing  []Span
	Differ   []uint64 // numbers that two different events have
}

// Whole reports whether no event between the first and the last one is missing, and none is there in two versions.
func (p Proven) Whole() bool { return len(p.Missing) == 0 && len(p.Differ) == 0 }

// Add checks one line. It returns ErrForged or ErrUnknownKey, or nil.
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

// Proven returns what the lines prove, for each record.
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
