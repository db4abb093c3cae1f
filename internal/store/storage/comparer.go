package storage

import (
	"bytes"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// comparerName is recorded on disk. It must be changed if the key order or the prefix rule changes.
const comparerName = "holdfast.1"

// newComparer returns a comparer that orders keys like bytes.Compare. The split function returns
// the length of a key's prefix.
func newComparer(split func([]byte) int) *pebble.Comparer {
	if split == nil {
		split = func(key []byte) int { return len(key) }
	}
	byteOrder := pebble.DefaultComparer
	return &pebble.Comparer{
		Name:                 comparerName,
		Split:                split,
		Compare:              bytes.Compare,
		Equal:                bytes.Equal,
		ComparePointSuffixes: bytes.Compare,
		CompareRangeSuffixes: bytes.Compare,
		AbbreviatedKey:       byteOrder.AbbreviatedKey,
		FormatKey:            formatKey,
		Separator: func(dst, a, b []byte) []byte {
			pa, pb := a[:split(a)], b[:split(b)]
			if bytes.Equal(pa, pb) {
				return append(dst, a...)
			}
			n := len(dst)
			dst = byteOrder.Separator(dst, pa, pb)
			if bytes.Equal(dst[n:], pa) { // the prefix was not shortened, and on its own it would sort before a
				return append(dst[:n], a...)
			}
			return dst
		},
		Successor: func(dst, a []byte) []byte {
			pa := a[:split(a)]
			n := len(dst)
			dst = byteOrder.Successor(dst, pa)
			if bytes.Equal(dst[n:], pa) {
				return append(dst[:n], a...)
			}
			return dst
		},
		ImmediateSuccessor: func(dst, a []byte) []byte {
			n := len(dst)
			dst = append(append(dst, a...), 0)
			if split(dst[n:]) == len(a)+1 {
				return dst
			}
			dst = dst[:len(dst)-1] // keys with prefix a may have suffixes, so increment the last byte of the prefix instead
			dst[len(dst)-1]++
			return dst
		},
	}
}

// formatKey redacts keys in Pebble's log messages, because they contain user data.
func formatKey(key []byte) fmt.Formatter { return hiddenKey(len(key)) }

// hiddenKey is a redacted key. It prints only the key's length.
type hiddenKey int

// Format implements fmt.Formatter.
func (k hiddenKey) Format(s fmt.State, _ rune) { fmt.Fprintf(s, "<key of %d bytes>", int(k)) }
