package storage

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A loaded store needs no compaction, and its later tables do not span a fence.
func TestLayoutOfLoadedStore(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	fence := []byte("m")
	e, err := Open(Options{FS: vfs.NewMem(), Dir: "engine", MemTableBytes: 4 << 20, Fences: [][]byte{fence}})
	must(err)
	defer e.Close()
	b, random, value := e.NewBatch(), rand.NewChaCha8([32]byte{}), make([]byte, 64<<10)
	defer b.Close()
	put := func(key string) {
		b.Reset()
		_, _ = random.Read(value) // it cannot fail
		b.Set([]byte(key), value)
		must(e.Apply(b))
	}
	must(e.Load(func() error {
		for i := range largeStoreBytes/len(value) + 1 {
			put(fmt.Sprintf("k%04d", i))
		}
		return nil
	}))
	l, err := e.layout()
	must(err)
	if above := len(slices.Concat(l.levels[:len(l.levels)-1]...)); above != 0 {
		t.Errorf("%d tables are above the last level, want none", above)
	}
	if m := dbOf(e).Metrics().Compact; m.Count != m.MoveCount {
		t.Errorf("%d of %d compactions were moves, want all", m.MoveCount, m.Count)
	}

	put("l")
	put("z")
	must(e.Flush())
	l, err = e.layout()
	must(err)
	for _, table := range slices.Concat(l.levels...) {
		if bytes.Compare(table.first, fence) < 0 && bytes.Compare(table.last, fence) >= 0 {
			t.Errorf("a table spans %s to %s, want it to end before %s", table.first, table.last, fence)
		}
	}
}

func TestValuesOfASmallStoreAreCopiedInPieces(t *testing.T) {
	t.Parallel()
	store := func(tableBytes int64, depth int) layout {
		var last []table
		for first := byte('a'); first < 'a'+2*copyPieces; first++ {
			last = append(last, table{first: []byte{first}, blobBytes: tableBytes, blobDepth: depth})
		}
		return layout{levels: [][]table{nil, last}}
	}

	if store(16<<20, copyNoticeDepth-1).copyIsDue() || store(piecewiseBytes, blobDepth).copyIsDue() || (layout{}).copyIsDue() {
		t.Error("a copy is due in a shallow, a large or an empty store")
	}
	small := store(16<<20, copyNoticeDepth)
	if !small.copyIsDue() {
		t.Fatal("no copy is due in a small and deep store")
	}

	var fences string
	for fence := small.copyFence(nil); fence != nil; fence = small.copyFence(fence) {
		fences += string(fence)
	}
	if want := "cegik"; fences != want {
		t.Errorf("the fences are %q, want %q", fences, want)
	}
}
