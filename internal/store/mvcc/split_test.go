package mvcc

import (
	"bytes"
	"strings"
	"testing"
)

// releasedSplit is the definition of Split with which existing tables were written.
func releasedSplit(key []byte) int {
	if len(key) < 2 || key[1] != tableVersions || key[0] == 0 {
		return len(key)
	}
	for i := 2; ; {
		j := bytes.IndexByte(key[i:], 0)
		if j < 0 || i+j+1 >= len(key) {
			return len(key)
		}
		if key[i+j+1] == 1 {
			return i + j + 2
		}
		i += j + 2
	}
}

// eachString calls f with start, followed by every string of up to n zeros, ones and 0xff bytes.
func eachString(start []byte, n int, f func([]byte)) {
	if f(start); n > 0 {
		for _, b := range []byte{0, 1, 0xff} {
			eachString(append(start, b), n-1, f)
		}
	}
}

// Pebble also splits seek keys and shortened keys, so the test is not limited to valid rows.
func TestSplitMatchesReleasedDefinition(t *testing.T) {
	for _, start := range []string{"", "\x00d", "\x01d", "\x02dkey", "\x01k"} {
		eachString([]byte(start), 11, func(key []byte) {
			if got, want := Split(key), releasedSplit(key); got != want {
				t.Fatalf("Split(%x) = %d, want %d", key, got, want)
			}
		})
	}
}

func TestBinaryKeysRoundTrip(t *testing.T) {
	eachString(nil, 10, func(key []byte) {
		row := appendVersionKey(nil, 1, key, 1<<8, 0xfe)
		want := "\x01d" + strings.ReplaceAll(string(key), "\x00", "\x00\xff") + "\x00\x01"
		if got := row[:Split(row)]; string(got) != want {
			t.Fatalf("the prefix of %x is %x, want %x", key, got, want)
		}
		if got := userKey(nil, row); !bytes.Equal(got, key) {
			t.Fatalf("userKey(%x) = %x, want %x", row, got, key)
		}
	})
}
