package storage_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	"holdfast.dev/holdfast/internal/base/diskspace"
)

func TestSorterOrdersRowsOfAnySize(t *testing.T) {
	t.Parallel()
	const rows = 2000
	valueOf := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, i%50+i%700/699*(300<<10)) }
	for _, budget := range []int{1, 4 << 10, 1 << 30} {
		e, volume := openSmall(t)
		s := e.NewSorter(budget)
		for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(rows) {
			check(t, s.Add(rowKey(i), valueOf(i)))
		}
		n := 0
		check(t, s.Each(func(key, value []byte) error {
			if !bytes.Equal(key, rowKey(n)) || !bytes.Equal(value, valueOf(n)) {
				t.Fatalf("budget %d: row %d has the key %s and %d bytes", budget, n, key, len(value))
			}
			n++
			return nil
		}))
		if s.Close(); n != rows {
			t.Errorf("budget %d: got %d rows, want %d", budget, n, rows)
		}
		wantNoStagedTables(t, volume)
	}
}

func TestSorterStopsBeforeTheVolumeIsFull(t *testing.T) {
	t.Parallel()
	e, volume := openSmall(t)
	volume.leave(8 << 20)
	s := e.NewSorter(64 << 10)
	var err error
	for i := 0; i < 2000 && err == nil; i++ {
		err = s.Add(rowKey(i), make([]byte, 8<<10))
	}
	if left := volume.size.Load() - volume.used(); !errors.Is(err, diskspace.ErrFull) || left < 2<<20 {
		t.Errorf("got %v with %d bytes left, want ErrFull and free space", err, left)
	}
	s.Close()
	wantNoStagedTables(t, volume)
}

func TestSorterOfSnapshotLeavesSpaceForWrites(t *testing.T) {
	t.Parallel()
	e, volume := openSmall(t)
	volume.leave(260 << 20)
	snapshot := e.NewSnapshot()
	defer snapshot.Close()
	s := snapshot.NewSorter(64 << 10)
	defer s.Close()
	var err error
	for i := 0; i < 2000 && err == nil; i++ {
		err = s.Add(rowKey(i), make([]byte, 8<<10))
	}
	if left := volume.size.Load() - volume.used(); !errors.Is(err, diskspace.ErrFull) || left < 256<<20 {
		t.Errorf("got %v with %d bytes left, want ErrFull and 256 MiB", err, left)
	}
}
