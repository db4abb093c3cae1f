package state

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"testing"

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
			}); err != nil && !errors.Is(err, errStream) {
				t.Error(err)
			}
		})
	})
}
