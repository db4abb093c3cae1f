package mvcc

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/store/storage"
)

func TestDeletions(t *testing.T) {
	t.Parallel()
	x := openInstance(t, vfs.NewMem(), indexLimits{4, 4})
	defer x.close(t)
	put := func(key, value string) func(*Writer) error {
		return func(w *Writer) error {
			_, err := w.Put([]byte(key), []byte(value), PutOptions{})
			return err
		}
	}
	remove := func(key string) func(*Writer) error {
		return func(w *Writer) error {
			_, _, err := w.DeleteSpan(storage.KeySpan([]byte(key)), false)
			return err
		}
	}
	large := strings.Repeat("x", 2*maxSmallValue)

	x.commit(t, put("b-compacted", "1"), put("c-old", "old"), remove("b-compacted"))
	x.commit(t, func(w *Writer) error { return w.Compact(w.Revision()) })
	x.commit(t, put("a", "outside"), remove("a"), put("z", "outside"), remove("z"))
	x.commit(t, put("d-exists", "1"), remove("d-exists"), put("d-exists", "2"))
	x.commit(t, put("e-twice", "1"), remove("e-twice"), put("e-twice", "2"), put("e-twice", "3"))
	x.commit(t, func(w *Writer) error {
		if err := put("f-never-visible", "1")(w); err != nil {
			return err
		}
		return remove("f-never-visible")(w)
	})
	x.commit(t, put("g\x00large", large))
	last := x.s.Revision()
	x.commit(t, remove("c-old"), remove("e-twice"), remove("g\x00large"))
	want := []string{fmt.Sprint("c-old=old ", last+1), fmt.Sprint("e-twice=3 ", last+2), fmt.Sprint("g\x00large=", large, " ", last+3)}

	for limits, wantCalls := range map[DeletionLimits]int{
		{Examined: 100, Found: 100, Bytes: 1 << 20}: 1,
		{Examined: 1, Found: 100, Bytes: 1 << 20}:   6,
		{Examined: 100, Found: 2, Bytes: 1 << 20}:   2,
		{Examined: 100, Found: 100, Bytes: 1}:       3,
	} {
		var got []string
		calls := 0
		for span := (storage.Span{Start: []byte("b"), End: []byte("z")}); ; {
			found, stoppedAt, err := x.s.Deletions(x.e, span, limits)
			if err != nil {
				t.Fatal(err)
			}
			calls++
			for _, d := range found {
				got = append(got, fmt.Sprintf("%s=%s %d", d.Last.Key, d.Last.Value, d.Revision))
			}
			if stoppedAt == nil {
				break
			}
			span.Start = append(stoppedAt, 0)
		}
		if !slices.Equal(got, want) || calls != wantCalls {
			t.Errorf("%+v: got %.30q in %d calls, want %.30q in %d", limits, got, calls, want, wantCalls)
		}
	}
}
