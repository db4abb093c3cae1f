package consulapi

import (
	"bytes"
	"encoding/json"
	"math"
	"testing"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// TestEncodeKVEntries: the encoding equals that of encoding/json, for every byte in a key.
func TestEncodeKVEntries(t *testing.T) {
	t.Parallel()
	pairs := []catalog.Pair{
		{}, {Key: "é\u2028", Value: []byte{}},
		{Key: "a/b", Value: []byte("v"), Session: "s", Flags: math.MaxUint64, LockIndex: 1, CreateIndex: 2, ModifyIndex: 3},
	}
	for c := range 256 {
		text := string([]byte{'a', byte(c)})
		pairs = append(pairs, catalog.Pair{Key: text, Session: text, Value: bytes.Repeat([]byte{byte(c)}, c%5)})
	}
	for _, some := range [][]catalog.Pair{pairs[:1], pairs} {
		var entries []consultypes.KVEntry
		for i := range some {
			entries = append(entries, wireKVEntry(&some[i]))
		}
		want, err := json.Marshal(entries)
		if got := encodeKVEntries(some); err != nil || !bytes.Equal(got, want) {
			t.Errorf("got %s, want %s (%v)", got, want, err)
		}
	}
}
