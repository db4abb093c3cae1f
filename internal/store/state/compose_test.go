package state

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// filled returns a machine with some hundred kilobytes of rows.
func filled(t testing.TB) *bench {
	b := newBench(t)
	for i := range 200 {
		b.must(parse(fmt.Sprintf("put k%03d %s", i, bytes.Repeat([]byte{byte('a' + i%26)}, 4000))).request())
	}
	return b
}

// TestCompose: a state of pages that come from two members in turn is the same stream as that of one member.
func TestCompose(t *testing.T) {
	b := filled(t)
	s, err := b.machine.NewSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var want, got bytes.Buffer
	if err := s.Write(&want); err != nil {
		t.Fatal(err)
	}
	pages := 0
	if err := s.Info().Compose(&got, func(after []byte) ([]byte, error) { pages++; return s.Page(after) }); err != nil {
		t.Fatal(err)
	}
	if pages < 4 {
		t.Fatalf("%d pages: too few to show anything", pages)
	}
	if !bytes.Equal(got.Bytes(), want.Bytes()) {
		t.Errorf("the composed stream has %d bytes, the other %d", got.Len(), want.Len())
	}
	var info SnapshotInfo
	if err := info.Decode(s.Info().Encode()); err != nil || info.Index != s.Info().Index || len(info.Voters) != len(s.Info().Voters) {
		t.Errorf("%+v became %+v (%v)", s.Info(), info, err)
	}
	first, err := s.Page(nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Info().Compose(io.Discard, func([]byte) ([]byte, error) { return first, nil }); !errors.Is(err, errStream) {
		t.Errorf("a member that sends the same page again and again: %v", err)
	}
}

// FuzzPage: another member's page is taken or refused.
func FuzzPage(f *testing.F) {
	s, err := filled(f).machine.NewSnapshot()
	if err != nil {
		f.Fatal(err)
	}
	defer s.Close()
	page, err := s.Page(nil)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(page[:min(len(page), 300)])
	f.Add([]byte{0, 3, 1, 'v', 'k', 1, 'x'})
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Bounded(t, len(data), func() {
			sent := false
			if err := s.Info().Compose(io.Discard, func([]byte) ([]byte, error) {
				if sent {
					return nil, nil
				}
				sent = true
				return data, nil
			}); err != nil && !errors.Is(err, errStream) && !errors.Is(err, ErrDiverged) {
				t.Error(err)
			}
		})
	})
}

// composeAt joins the rows of first that sort before the key at with the remaining rows of second.
func composeAt(t *testing.T, first, second *bench, at []byte) (*bench, error) {
	t.Helper()
	var pages [2]streamWriter
	for i, span := range []storage.Span{{End: at}, {Start: at}} {
		it, err := []*bench{first, second}[i].engine.NewIter(span)
		if err != nil {
			t.Fatal(err)
		}
		for ok := it.First(); ok; ok = it.Next() {
			pages[i].add(it.Key(), it.Value())
		}
		if err := it.Close(); err != nil {
			t.Fatal(err)
		}
	}
	info, err := ReadInfo(first.engine)
	if err != nil {
		t.Fatal(err)
	}
	rest := [][]byte{pages[0].frame, pages[1].frame, nil}
	var stream bytes.Buffer
	if err := info.Compose(&stream, func([]byte) (page []byte, err error) {
		page, rest = rest[0], rest[1:]
		return page, nil
	}); err != nil {
		return nil, err
	}
	b := &bench{t: t, fs: vfs.NewMem(), time: max(first.time, second.time), seq: max(first.seq, second.seq)}
	b.engine = openEngine(t, b.fs)
	if _, err := ReadSnapshot(&stream, b.engine); err != nil {
		t.Fatal(err)
	}
	b.open()
	t.Cleanup(b.close)
	return b, nil
}

// One member applies entries singly and has not swept. The other member applies them in batches and
// has swept. A state that is joined from both must stay exact through deletions and compactions.
func TestComposeJoinsMembersThatDifferInProgress(t *testing.T) {
	t.Parallel()
	const keys = 1500
	system := policy.NewSystem("test")
	for _, space := range []mvcc.SpaceID{mvcc.SpaceEtcd, mvcc.SpaceCA, mvcc.SpaceSystem} {
		sweep := func(b *bench) {
			if more, err := b.machine.Space(space).Sweep(b.engine, 1<<20); more || err != nil {
				t.Fatalf("Sweep = %v, %v, want it to finish", more, err)
			}
		}
		slow, fast := newBench(t), newBench(t)
		var entries []Entry
		for i := range 2 * keys {
			put := &Put{Space: space, Key: fmt.Appendf(nil, "k%04d", i*7%keys), Value: []byte{byte(i / keys)}}
			entries = append(entries, slow.encode(Call{Who: system, Request: put}))
		}
		entries = append(entries, slow.encode(Call{Who: system, Request: &Compact{Space: space, Revision: 2*keys + 1}}))
		for batch := range slices.Chunk(entries, 400) {
			fast.apply(batch...)
			for _, e := range batch {
				slow.apply(e)
			}
		}
		sweep(fast)
		for _, at := range []string{"dk0700", "l", "m", "ms", "n", "n\x00\x00k0700", "x"} {
			for _, pair := range [][2]*bench{{slow, fast}, {fast, slow}} {
				b, err := composeAt(t, pair[0], pair[1], append([]byte{byte(space)}, at...))
				if err != nil {
					t.Fatalf("space %d, joined at %q: %v", space, at, err)
				}
				expect := func(from, want int) {
					page, err := b.machine.Space(space).Read(b.engine, mvcc.Query{Span: storage.Span{Start: fmt.Appendf(nil, "k%04d", from)}, Limit: 1})
					if err != nil || page.Count != int64(want) || len(page.KVs) != min(want, 1) {
						t.Errorf("space %d, joined at %q: from key %d, got %d keys and the count %d (%v), want the count %d", space, at, from, len(page.KVs), page.Count, err, want)
					}
				}
				for from := 0; from < keys; from += 100 {
					expect(from, keys-from)
				}
				b.must(&Delete{Space: space, Span: storage.Span{Start: []byte("k")}})
				b.must(&Compact{Space: space, Revision: b.machine.Space(space).Revision()})
				sweep(b)
				expect(0, 0)
				b.close()
			}
		}
	}
}

func TestComposeRefusesMembersThatHaveDiverged(t *testing.T) {
	t.Parallel()
	first, second := newBench(t), newBench(t)
	first.must(parse("put a 1").request())
	second.must(parse("put b 1").request())
	if _, err := composeAt(t, first, second, []byte{byte(mvcc.SpaceEtcd), 'k'}); !errors.Is(err, ErrDiverged) {
		t.Errorf("got %v, want %v", err, ErrDiverged)
	}
}
