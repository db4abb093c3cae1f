package wire

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/iotest"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// TestParts: files come out as they went in, whatever their sizes, and a connection that ends within one is an error.
func TestParts(t *testing.T) {
	t.Parallel()
	files := [][]byte{nil, []byte("x"), bytes.Repeat([]byte("ab"), maxPart/2), bytes.Repeat([]byte("abc"), maxPart), {}}
	var sent bytes.Buffer
	w := NewPartWriter(&sent)
	for _, f := range files {
		if _, err := w.Write(f); err != nil || w.End() != nil {
			t.Fatal(err)
		}
	}
	for name, in := range map[string]io.Reader{"whole": bytes.NewReader(sent.Bytes()), "halves": iotest.HalfReader(bytes.NewReader(sent.Bytes())), "data with EOF": iotest.DataErrReader(bytes.NewReader(sent.Bytes()))} {
		r := NewPartReader(in)
		for i, want := range files {
			if err := r.Next(); err != nil {
				t.Fatalf("%s: file %d: %v", name, i, err)
			}
			if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("%s: file %d: %d bytes of %d, %v", name, i, len(got), len(want), err)
			}
		}
		if err := r.Next(); !errors.Is(err, io.EOF) {
			t.Errorf("%s: after the last file: %v", name, err)
		}
	}
	cut := NewPartReader(bytes.NewReader(sent.Bytes()[:sent.Len()-8]))
	err := cut.Next()
	for err == nil {
		err = cut.Next()
	}
	if errors.Is(err, io.EOF) || cut.Err() == nil {
		t.Errorf("a file that was cut off: %v, the connection %v", err, cut.Err())
	}
}

// FuzzParts: no bytes of a connection make the reader return more than they hold.
func FuzzParts(f *testing.F) {
	f.Add([]byte{0, 0, 0, 1, 'x', 0, 0, 0, 0})
	f.Add([]byte{0, 0, 0, 2, 'x'})
	f.Add([]byte{255, 255, 255, 255, 'x'})
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		r := NewPartReader(bytes.NewReader(data))
		total := 0
		for r.Next() == nil {
			got, err := io.ReadAll(r)
			if total += len(got); total > len(data) {
				t.Fatalf("%d bytes of %d", total, len(data))
			}
			if err != nil {
				break
			}
		}
	})
}
