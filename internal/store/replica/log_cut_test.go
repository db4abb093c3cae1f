package replica

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// writeManySegments starts a sole member, and writes far more than its log retains.
func writeManySegments(t *testing.T, onSync func(time.Duration), beforeOp func(errorfs.Op)) {
	c := emptyCluster(t)
	c.tune = func(n *node) {
		n.store.SegmentBytes, n.store.KeepBytes, n.opts.OnSync = 4<<10, 8<<10, onSync
		n.store.FS = errorfs.Wrap(n.fs, errorfs.InjectorFunc(func(o errorfs.Op) error {
			beforeOp(o)
			return nil
		}))
	}
	c.create(1, []Peer{{ID: 1, URLs: []string{urlOf(1)}}}, []uint64{1}).start()
	n := c.leader(1)
	for i := range 200 {
		c.put(n, fmt.Sprintf("%0200d", i))
		<-time.After(n.opts.Tick)
	}
}

func TestWritesContinueWhileASegmentIsDeleted(t *testing.T) {
	testkit.RandomWithFakeClock(t)
	synctest.Test(t, func(t *testing.T) {
		var deletions atomic.Int32
		resume := make(chan struct{})
		defer close(resume)
		writeManySegments(t, nil, func(o errorfs.Op) {
			if o.Kind == errorfs.OpRemove && strings.HasSuffix(o.Path, segmentSuffix) {
				deletions.Add(1)
				<-resume
			}
		})
		if got := deletions.Load(); got != 1 {
			t.Errorf("%d deletions are in progress, want 1", got)
		}
	})
}

func TestSyncLatencyIncludesTheStartOfASegment(t *testing.T) {
	testkit.RandomWithFakeClock(t)
	synctest.Test(t, func(t *testing.T) {
		const delay = 300 * time.Millisecond
		var slowest atomic.Int64
		writeManySegments(t, func(took time.Duration) { slowest.Store(max(slowest.Load(), int64(took))) }, func(o errorfs.Op) {
			if o.Kind == errorfs.OpFileSync && strings.HasSuffix(o.Path, segmentName(2)) {
				<-time.After(delay)
			}
		})
		if got := time.Duration(slowest.Load()); got != delay {
			t.Errorf("the slowest reported sync took %v, want %v", got, delay)
		}
	})
}

func TestFailedDeletionLeavesNoGap(t *testing.T) {
	t.Parallel()
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(o errorfs.Op) error {
		if o.Kind == errorfs.OpRemove && strings.HasSuffix(o.Path, segmentName(2)) {
			return errorfs.ErrInjected
		}
		return nil
	}))
	s := newTestStore(t, fs)
	defer s.Close()
	var reported error
	for range 2 {
		for range 3 {
			testkit.Check(t, errors.Join(s.log.roll(0), s.log.writeHardState()))
		}
		s.log.startCut(1, 0, func(err error) { reported = err })
		if err := s.log.cut(1, 0); !errors.Is(err, errorfs.ErrInjected) || !errors.Is(reported, errorfs.ErrInjected) {
			t.Errorf("startCut reported %v and cut returned %v, want the injected error from both", reported, err)
		}
	}
	got, err := listSegments(fs, s.log.dir)
	if want := []uint64{2, 3, 4, 5, 6, 7}; err != nil || !slices.Equal(got, want) {
		t.Errorf("the segments are %v (%v), want %v", got, err, want)
	}
}
