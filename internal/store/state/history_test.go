package state

import "testing"

// TestPositionNext pins the digest, which is part of the stored format.
func TestPositionNext(t *testing.T) {
	t.Parallel()
	start := Position{Index: 4, Term: 2, Digest: 1, Origin: 1}
	election := start.Next(Entry{Index: 5, Term: 3})
	first := election.Next(Entry{Index: 6, Term: 3, Data: []byte("a")})
	second := first.Next(Entry{Index: 7, Term: 3, Conf: []byte("b")})
	if election.Origin != 0 || first.Origin != first.Digest || second.Origin != first.Digest {
		t.Errorf("origins: %+v, %+v, %+v", election, first, second)
	}
	if want := uint64(0xb41dac153b5092eb); second.Digest != want {
		t.Errorf("digest = %#x, want %#x", second.Digest, want)
	}
	if other := election.Next(Entry{Index: 6, Term: 3, Data: []byte("c")}).Next(Entry{Index: 7, Term: 3, Conf: []byte("b")}); other.Digest == second.Digest {
		t.Error("histories that differ in an earlier entry have the same digest")
	}
	if got := (Position{Index: 4, Term: 2}).Next(Entry{Index: 5, Term: 2, Data: []byte("a")}); got != (Position{Index: 5, Term: 2}) {
		t.Errorf("a position without a digest became %+v", got)
	}
}

// TestHistoryStartsAtItsLevel checks that the rows stay those of earlier releases until the level
// is raised, and that the machine then agrees with Position.Next and remembers ended terms.
func TestHistoryStartsAtItsLevel(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	head := func() Position {
		t.Helper()
		h, err := b.machine.Head()
		if err != nil {
			t.Fatal(err)
		}
		return h.Position
	}
	for _, m := range b.machine.Members() {
		b.must(&MemberPublish{ID: m.ID, FeatureLevel: MaxLevel})
	}
	b.must(&RaiseLevel{Level: HistoryLevel - 1})
	if p := head(); p.Digest != 0 || p.Origin != 0 {
		t.Fatalf("below the level: %+v", p)
	}
	b.must(&RaiseLevel{Level: HistoryLevel})
	last := head()
	if last.Digest == 0 || last.Origin != last.Digest {
		t.Fatalf("at the level: %+v", last)
	}
	election := Entry{Index: last.Index + 1, Term: last.Term + 2}
	if _, err := b.machine.Apply([]Entry{election}); err != nil {
		t.Fatal(err)
	}
	if got, want := head(), last.Next(election); got != want {
		t.Errorf("after an election: %+v, want %+v", got, want)
	}
	for term, want := range map[uint64]Position{last.Term: last, last.Term + 1: {}, election.Term: {}} {
		if got, err := b.machine.EndOfTerm(term); err != nil || got != want {
			t.Errorf("EndOfTerm(%d) = %+v, %v; want %+v", term, got, err, want)
		}
	}
}
