package mvcc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// history returns what a History must tell, line by line.
func (m *model) history() []string {
	var all []modelVersion
	for _, versions := range m.versions {
		for i, v := range versions {
			newest := i == len(versions)-1 || versions[i+1].ModRevision > m.compacted
			if v.ModRevision > m.compacted || newest && !v.deleted || v.deleted && v.ModRevision == m.compacted {
				all = append(all, v)
			}
		}
	}
	slices.SortFunc(all, func(a, b modelVersion) int {
		return cmp.Or(cmp.Compare(a.ModRevision, b.ModRevision), cmp.Compare(a.sub, b.sub))
	})
	lines := make([]string, len(all))
	for i, v := range all {
		lines[i] = fmt.Sprintf("%d %v %s", v.sub, v.deleted, showKV(v.KV))
	}
	return lines
}

// compareHistory reads the whole history with so little room that it takes many walks, or with plenty.
func (c *trial) compareHistory() {
	room := 64 << c.r.IntN(10)
	want := c.m.history()
	c.both(fmt.Sprint("history in ", room), strings.Join(want, "\n"), func(x *instance) string {
		snapshot := x.e.NewSnapshot()
		defer snapshot.Close()
		h, err := OpenHistory(snapshot, x.s.ID())
		if err != nil {
			return err.Error()
		}
		h.budget = room
		var lines, sizes []string
		err = h.Changes(context.Background(), func(v *Change) error {
			lines = append(lines, fmt.Sprintf("%d %v %s", v.Sub, v.Deleted, showKV(v.KV)))
			sizes = append(sizes, fmt.Sprint(v.ModRevision, v.Sub, v.Deleted, len(v.Key)<<8+len(v.Value)))
			return nil
		})
		if err != nil {
			return err.Error()
		}
		i, withValues := 0, room%3 == 1
		size := func(v *Change) (int, error) {
			if withValues {
				return len(v.Key)<<8 + len(v.Value), nil
			}
			return len(v.Key)<<8 + v.ValueLen, nil
		}
		err = h.Sizes(context.Background(), withValues, size, func(v *Change, n int) error {
			if got := fmt.Sprint(v.ModRevision, v.Sub, v.Deleted, n); i >= len(sizes) || got != sizes[i] {
				return fmt.Errorf("size %d: %s", i, got)
			}
			i++
			return nil
		})
		if err != nil || i != len(sizes) {
			return fmt.Sprintf("%d of %d sizes: %v", i, len(sizes), err)
		}
		return strings.Join(lines, "\n")
	})
}

// TestHistoryEnds ends a walk from outside and from within.
func TestHistoryEnds(t *testing.T) {
	t.Parallel()
	x := openInstance(t, vfs.NewMem(), indexLimits{4, 4})
	defer x.close(t)
	if _, err := x.transcribe("put a 1\nput b 1\nput c 1"); err != nil {
		t.Fatal(err)
	}
	h, err := OpenHistory(x.e, SpaceEtcd)
	if err != nil {
		t.Fatal(err)
	}
	enough, why := errors.New("enough"), errors.New("the state is replaced")
	calls := 0
	if err := h.Changes(t.Context(), func(*Change) error { calls++; return enough }); !errors.Is(err, enough) || calls != 1 {
		t.Errorf("an error of the callback: %v after %d calls", err, calls)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	calls = 0
	err = h.Changes(ctx, func(*Change) error { calls++; cancel(why); return nil })
	if !errors.Is(err, why) || calls != 1 {
		t.Errorf("a cancelled walk: %v after %d calls", err, calls)
	}
	bad := func(*Change) (int, error) { return 0, enough }
	if err := h.Sizes(t.Context(), false, bad, func(*Change, int) error { return nil }); !errors.Is(err, enough) {
		t.Errorf("a size that cannot be told: %v", err)
	}
}

// fullVolume has no free space once full is set.
type fullVolume struct {
	vfs.FS
	full atomic.Bool
}

func (v *fullVolume) GetDiskUsage(string) (vfs.DiskUsage, error) {
	if v.full.Load() {
		return vfs.DiskUsage{TotalBytes: 1 << 40, UsedBytes: 1 << 40}, nil
	}
	return vfs.DiskUsage{TotalBytes: 1 << 40, AvailBytes: 1 << 40}, nil
}

func TestHistoryNeedsNoDiskSpace(t *testing.T) {
	t.Parallel()
	volume := &fullVolume{FS: vfs.NewMem()}
	e, err := storage.Open(storage.Options{FS: volume, Dir: "data", Split: Split})
	testkit.Check(t, err)
	defer e.Close()
	l, err := NewLoader(e, SpaceEtcd, -1)
	testkit.Check(t, err)
	var want, got []string
	for i := range int64(300) {
		v := Version{Key: fmt.Append(nil, i*7919%1000), Value: fmt.Append(nil, i), CreateRevision: i + 2, ModRevision: i + 2, Version: 1}
		want = append(want, showKV(v.KV))
		testkit.Check(t, l.Add(v))
	}
	testkit.Check(t, l.Close())
	h, err := OpenHistory(e, SpaceEtcd)
	testkit.Check(t, err)
	h.budget = 512
	volume.full.Store(true)
	testkit.Check(t, h.Changes(t.Context(), func(c *Change) error {
		got = append(got, showKV(c.KV))
		return nil
	}))
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
