package audit

import (
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// hostile is a name that would be two lines, colours, or another text in a log.
const hostile = "al\nice\x1b[31m\x00\x7f\u0085\u2028\u202eé\U0001F600\"}<13>"

func (f *fixture) lines(t testing.TB, r *Record, signed bool) (lines []string) {
	t.Helper()
	x, err := r.Reader(0)
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()
	for {
		list, err := x.Next()
		if err != nil {
			return lines
		}
		for _, e := range list {
			line, err := r.Line(e, signed)
			if err != nil {
				t.Fatal(err)
			}
			lines = append(lines, string(line))
		}
	}
}

func (f *fixture) keyOf(r *Record) func(string) ed25519.PublicKey {
	return func(record string) ed25519.PublicKey {
		if record != r.signer.record {
			return nil
		}
		return r.Key()
	}
}

// TestLineIsPrintable: whatever a user is called, an event is one line of printable ASCII, and the name comes back as it was.
func TestLineIsPrintable(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	r := f.open(t, func(o *Options) { o.Member, o.Name = "00000000000000aa", "näme" })
	defer r.Close()
	commit(t, r, hostile)
	for _, signed := range []bool{true, false} {
		line := f.lines(t, r, signed)[0]
		if strings.ContainsFunc(line, func(c rune) bool { return c < ' ' || c > '~' }) {
			t.Errorf("%q", line)
		}
		var l Line
		if err := json.Unmarshal([]byte(line), &l); err != nil || l.Subject != hostile || l.Name != "näme" {
			t.Errorf("%v: %q", err, l.Subject)
		}
	}
	line := f.lines(t, r, true)[0]
	l, _, err := ReadLine([]byte("<13>1 2026-01-01T00:00:00Z host holdfast - - - "+line+"\r\n"), f.keyOf(r))
	if err != nil || l.Subject != hostile || l.Member != "00000000000000aa" {
		t.Errorf("%v: %+v", err, l)
	}
}

// TestKeyStays: a record signs with one key over restarts; a new record has a new one.
func TestKeyStays(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	r := f.open(t, nil)
	first := r.Key()
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	r = f.open(t, nil)
	if !first.Equal(r.Key()) {
		t.Error("the key has changed")
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	if err := f.fs.Rename("/data/audit", "/data/old"); err != nil {
		t.Fatal(err)
	}
	r = f.open(t, nil)
	defer r.Close()
	if first.Equal(r.Key()) {
		t.Error("a new record has the old key")
	}
}

func TestProof(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	r := f.open(t, func(o *Options) { o.Name = "a" })
	defer r.Close()
	for _, s := range []string{"one", "two", "three", "four", "five"} {
		commit(t, r, s)
	}
	lines := f.lines(t, r, true)
	other := newFixture(t)
	foreign := other.open(t, nil)
	defer foreign.Close()
	commit(t, foreign, "one")
	second, err := r.Line(Event{Seq: 2, Action: "test", Subject: "another two", Outcome: "done"}, true)
	if err != nil {
		t.Fatal(err)
	}
	whole := []string{lines[0], lines[1], lines[2], lines[3], lines[4]}
	for _, c := range []struct {
		name    string
		lines   []string
		err     error
		whole   bool
		missing []Span
		want    Proven
	}{
		{name: "whole", lines: whole, whole: true, want: Proven{First: 1, Events: 5}},
		{name: "in another order", lines: []string{lines[4], lines[0], lines[2], lines[3], lines[1]}, whole: true, want: Proven{First: 1, Events: 5}},
		{name: "a batch twice", lines: append(append([]string{}, lines[:3]...), lines[1:]...), whole: true, want: Proven{First: 1, Events: 5, Repeated: 2}},
		{name: "only the end", lines: lines[2:], whole: true, want: Proven{First: 3, Events: 3}},
		{name: "one is missing", lines: []string{lines[0], lines[1], lines[3], lines[4]}, missing: []Span{{3, 3}}, want: Proven{First: 1, Events: 4}},
		{name: "one is cut", lines: []string{lines[0], lines[1][:60], lines[2], lines[3], lines[4]}, missing: []Span{{2, 2}}, want: Proven{First: 1, Events: 4}},
		{name: "another history", lines: append([]string{string(second)}, lines...), want: Proven{First: 1, Events: 5, Differ: []uint64{2}}},
		{name: "a changed outcome", lines: []string{strings.Replace(lines[0], `"done"`, `"nope"`, 1)}, err: ErrForged},
		{name: "a changed number", lines: []string{strings.Replace(lines[0], `"seq":1`, `"seq":6`, 1)}, err: ErrForged},
		{name: "another signature", lines: []string{lines[0][:strings.Index(lines[0], `"sig"`)] + lines[1][strings.Index(lines[1], `"sig"`):]}, err: ErrForged},
		{name: "a field more", lines: []string{strings.Replace(lines[0], `,"sig"`, `,"outcome":"x","sig"`, 1)}, err: ErrForged},
		{name: "of another record", lines: other.lines(t, foreign, true), err: ErrUnknownKey},
		{name: "of another record under this name", lines: []string{strings.Replace(other.lines(t, foreign, true)[0], foreign.signer.record, r.signer.record, 1)}, err: ErrForged},
	} {
		p := Proof{Key: f.keyOf(r)}
		var err error
		for _, line := range c.lines {
			err = errors.Join(err, p.Add([]byte(line)))
		}
		if !errors.Is(err, c.err) || c.err != nil {
			if !errors.Is(err, c.err) {
				t.Errorf("%s: %v, want %v", c.name, err, c.err)
			}
			continue
		}
		got := p.Proven()
		if len(got) != 1 {
			t.Fatalf("%s: %+v", c.name, got)
		}
		g := got[0]
		if g.Complete() != c.whole || g.First != c.want.First || g.Events != c.want.Events || g.Repeated != c.want.Repeated || len(g.Differ) != len(c.want.Differ) ||
			len(g.Missing) != len(c.missing) || len(g.Missing) > 0 && g.Missing[0] != c.missing[0] || g.Newest.Seq != 5 {
			t.Errorf("%s: %+v", c.name, g)
		}
	}
}

// TestGoldenLine holds the format of docs/formats/audit.md, which programs elsewhere read.
func TestGoldenLine(t *testing.T) {
	t.Parallel()
	s := &signer{key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), record: "3b6a27bcceb6a42d"}
	r := &Record{signer: s, o: Options{Member: "00000000000000aa", Name: "a"}}
	line, err := r.Line(Event{Seq: 7, Time: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), Action: "user add", Who: "admin", Subject: "user é", Outcome: "asked"}, true)
	if err != nil {
		t.Fatal(err)
	}
	const golden = `{"record":"3b6a27bcceb6a42d","member":"00000000000000aa","name":"a","seq":7,"time":"2026-01-02T03:04:05Z","action":"user add","who":"admin","subject":"user \u00e9","outcome":"asked","sig":"`
	if !strings.HasPrefix(string(line), golden) || len(line) != len(golden)+86+2 {
		t.Errorf("%s", line)
	}
	if _, _, err := ReadLine(line, func(string) ed25519.PublicKey { return s.public() }); err != nil {
		t.Error(err)
	}
}

// FuzzLine: of lines that somebody has changed, only those are taken that the member has signed; what is escaped comes back as it was.
func FuzzLine(f *testing.F) {
	s := &signer{key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), record: "3b6a27bcceb6a42d"}
	r := &Record{signer: s, o: Options{Name: "a"}}
	good, err := r.Line(Event{Seq: 7, Subject: hostile}, true)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(good, hostile)
	f.Add(good[:80], "")
	f.Add([]byte(lineStart+signatureField+`"}`), "\xff")
	f.Fuzz(func(t *testing.T, text []byte, subject string) {
		fuzztest.Bounded(t, len(text)+len(subject), func() {
			p := Proof{Key: func(string) ed25519.PublicKey { return s.public() }}
			if err := p.Add(text); err != nil {
				fuzztest.Typed(t, err)
			} else if got := p.Proven(); len(got) > 0 && !strings.Contains(string(text), string(good)) {
				t.Errorf("%q is taken for an event", text)
			}
			line, err := r.Line(Event{Subject: subject}, true)
			if err != nil {
				t.Fatal(err)
			}
			l, _, err := ReadLine(line, p.Key)
			if err != nil || utf8.ValidString(subject) && l.Subject != subject {
				t.Errorf("%q became %q, %v", subject, l.Subject, err)
			}
		})
	})
}
