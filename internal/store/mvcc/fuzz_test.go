package mvcc

import (
	"bytes"
	"reflect"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// fixedRow is a row that does not come from an iterator.
type fixedRow struct{ key, value []byte }

func (r fixedRow) Key() []byte   { return r.key }
func (r fixedRow) Value() []byte { return r.value }
func (fixedRow) Err() error      { return nil }

// FuzzRows feeds the decoders with anything: rows may come from a snapshot that a peer sent. What decodes is encoded
// again to the same bytes, if it was in its shortest form.
func FuzzRows(f *testing.F) {
	f.Add([]byte{1, 'd', 'a', 0, 1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe, 0xff, 0xff, 0xff, 0xff}, []byte{0, 0, 1, 'v'})
	f.Add([]byte{1, 'd', 0, 0xff, 0, 1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe, 0xff, 0xff, 0xff, 0xff}, []byte{1})
	f.Add([]byte{1, 'l', 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0}, []byte{3, 5, 1, 0, 'k'})
	f.Add([]byte{1, 'd', 'a', 0, 1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe, 0xff, 0xff, 0xff, 0xff, 0, 0, 1, 0x81, 0x10}, make([]byte, maxSmallValue+1))
	f.Add([]byte{1, 'l', 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0}, []byte{6, 5, 1, 0, 5, 0, 0, 1, 0x81, 0x10, 'k'})
	f.Add([]byte{1, 'd'}, []byte{2, 3})
	f.Add([]byte{1, 'n', 0, 1}, []byte{2, 3})
	f.Add([]byte{1, 'm', 'r'}, []byte{1, 2, 0, 0, 0, 0, 0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, key, value []byte) {
		fuzztest.Limit(t, len(key)+len(value))
		if n := Split(key); n != releasedSplit(key) || len(key) > 0 && n == 0 {
			t.Fatalf("Split(%x) = %d", key, n)
		}
		var rec record
		mod, sub := versionStamp(key) // a walk looks at it before it decodes the row
		if readVersion(&rec, fixedRow{key, value}, true) == nil {
			if rec.mod != mod || rec.sub != sub {
				t.Fatalf("%x is of %d.%d, and of %d.%d", key, mod, sub, rec.mod, rec.sub)
			}
			if user := userKey(nil, key); Split(appendVersionKey(nil, SpaceID(key[0]), user, rec.mod, rec.sub)) != versionKeyLen(user)-suffixLen {
				t.Fatalf("key %x became %x", key, user)
			}
			if rec.live {
				again := fixedRow{key[:Split(key)+suffixLen], append(appendHeader(nil, &rec), rec.value...)}
				if rec.large {
					again = fixedRow{appendHeader(slices.Clip(again.key), &rec), rec.value}
				}
				var back record
				if err := readVersion(&back, again, true); err != nil || !reflect.DeepEqual(back, rec) {
					t.Fatalf("%+v became %+v: %v", rec, back, err)
				}
			}
		}
		var l logRow
		if l.decode(key, value) == nil {
			row := l.appendValue(nil)
			var back logRow
			if err := back.decode(key, row); err != nil || len(row) != l.valueLen() || back.prevRev != l.prevRev || back.garbage != l.garbage || !bytes.Equal(back.key, l.key) || !bytes.Equal(back.prevHeader, l.prevHeader) {
				t.Fatalf("%+v became %+v: %v", l, back, err)
			}
		}
		var b keyEventRow
		if b.decode(value) == nil && len(b.appendValue(nil)) != b.valueLen() {
			t.Fatal("length of a birth")
		}
		var n node
		var m meta
		var mark sweepMark
		var lease Lease
		for _, err := range []error{n.decode(key, value), m.decode(value), mark.decode(value), lease.decode(key, value)} {
			_ = err
		}
	})
}
