package scorecard

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// full makes every operation that needs space fail from the n-th one on, until there is space again.
type full struct {
	n     int64
	syncs bool // a sync finds out, as on file systems that give out space late
	seen  atomic.Int64
	room  atomic.Bool
	hit   atomic.Bool
	fill  fills
}

func (f *full) on(d *disk) {
	d.onOp(func(o op) *trouble {
		switch {
		case f.room.Load() || f.fill.skip(o) || !o.kind.needsSpace() || o.kind == opRename || !f.syncs && (o.kind == opSync || o.kind == opSyncDir):
			return nil
		case f.seen.Add(1) < f.n:
			return nil
		}
		f.hit.Store(true)
		return &trouble{err: syscall.ENOSPC}
	})
}

// spaceTally counts what members do on a full disk.
type spaceTally struct {
	mu                              sync.Mutex
	ended, refused, alive, startsOn int
	slowest                         time.Duration
}

// oneFull lets the disk run full at one operation of a lifetime, sees what the member does then, and gives it space again.
func (m *testMember) oneFull(base *vfs.MemFS, l *ledger, f *full, y *spaceTally, kek seal.KEK) {
	t := m.c.t
	l = l.copy()
	m.disk = newDisk(image(base))
	f.on(m.disk)
	lives := m.start() == nil
	if lives {
		cl, err := dial(m)
		check(t, err)
		done := make(chan error, 1)
		go func() { done <- lifetime(cl, l.writer(uint64(f.n))) }()
		select {
		case <-done:
		case <-m.node.Stopping():
			lives = false
			cl.Close()
			<-done
		}
		cl.Close()
	}
	if !f.hit.Load() {
		m.abandon()
		return
	}
	var resumed time.Duration
	if lives {
		f.room.Store(true)
		resumed, lives = m.survives(l)
	}
	y.mu.Lock()
	switch {
	case lives:
		y.alive++
	case m.node == nil:
		y.refused++
	default:
		y.ended++
	}
	y.mu.Unlock()
	old, start := m.disk, time.Now()
	if !lives { // a restart on the full disk must not corrupt anything
		m.abandon()
		old.kill(errPower)
		m.disk = newDisk(old.mem)
		again := &full{n: 1, syncs: f.syncs}
		again.on(m.disk)
		if m.start() == nil {
			y.mu.Lock()
			y.startsOn++
			y.mu.Unlock()
		}
		m.abandon()
		m.disk.kill(errPower)
		m.disk, start = newDisk(m.disk.mem), time.Now()
		if err := m.start(); err != nil {
			t.Errorf("full at operation %d: with space again it does not start: %s", f.n, text(err))
			m.abandon()
			return
		}
	}
	cl, err := dial(m)
	check(t, err)
	defer cl.Close()
	if err := awaitPuts(t.Context(), cl, l, start); err != nil {
		t.Errorf("full at operation %d: %v\n%s", f.n, err, tail(m.log))
	}
	y.mu.Lock()
	y.slowest = max(y.slowest, resumed+time.Since(start))
	y.mu.Unlock()
	got, _, err := readAll(cl)
	if err != nil {
		t.Errorf("full at operation %d: no read afterwards: %v", f.n, err)
	} else if err := l.Settle(got); err != nil {
		t.Errorf("full at operation %d: afterwards: %v", f.n, err)
	}
	if err := m.stop(); err != nil {
		t.Errorf("full at operation %d: the end afterwards: %s", f.n, text(err))
	}
	if found, err := scrub(m.disk.mem, m.config.DataDir, kek); err != nil || len(found) > 0 {
		t.Errorf("full at operation %d: the scrub afterwards: %v, %v", f.n, found, err)
	}
	check(t, erase(m.disk.mem, m.config.DataDir)) // a failed engine keeps its disk in memory
}

// survives reports how soon writes resume after space was freed, and whether the member continues.
// An earlier error can still make the member exit, so a write and a flush must complete first.
func (m *testMember) survives(l *ledger) (resumed time.Duration, lives bool) {
	freed := time.Now()
	cl, err := dial(m)
	check(m.c.t, err)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(m.c.t.Context(), testkit.Patience)
	var probe sync.WaitGroup
	probe.Go(func() {
		err := awaitPuts(ctx, cl, l, freed)
		resumed = time.Since(freed)
		if err != nil {
			return
		}
		flush := func() error { // is denied until the audit log has recovered
			_, err := cl.Defragment(ctx, cl.Endpoints()[0])
			return err
		}
		if testkit.Poll(ctx, testkit.Patience, flush) == nil {
			cancel()
		}
	})
	select {
	case <-m.node.Stopping():
	case <-ctx.Done():
		lives = true
	}
	cancel()
	probe.Wait()
	return resumed, lives
}

// TestDiskFullAnywhere covers this case: the disk becomes full at every operation of a lifetime in turn, without a reserve.
func TestDiskFullAnywhere(t *testing.T) {
	notInBrief(t)
	boundHeap(t)
	s := seed(t)
	pool := twins(t, sample.Pick(2, 6), newRand(s, 11))
	m := pool[0]
	l := newLedger()
	m.mustStart()
	cl, err := dial(m)
	check(t, err)
	check(t, lifetime(cl, l.writer(s)))
	cl.Close()
	check(t, m.stop())
	kek, err := seal.FileKEK(strings.TrimPrefix(m.config.Seal.KEK, "file:"), false)
	check(t, err)
	base := image(m.disk.mem)
	m.disk = newDisk(image(base))
	count := &full{n: 1 << 40, syncs: true}
	count.on(m.disk)
	m.mustStart()
	cl, err = dial(m)
	check(t, err)
	probe := l.copy()
	check(t, lifetime(cl, probe.writer(s)))
	cl.Close()
	check(t, m.stop())
	wantLargeValueFiles(t, m.disk.written(m.config.DataDir))
	length := count.seen.Load()
	var y spaceTally
	queue, step := make(chan *full), progress(t, int(2*length))
	var wait sync.WaitGroup
	for _, o := range pool {
		wait.Go(func() {
			for f := range queue {
				o.oneFull(base, l, f, &y, kek)
				step()
			}
		})
	}
	tried, start := 0, time.Now()
	for n := int64(1); n <= length; n += int64(sample.Pick(61, 1)) {
		for _, syncs := range []bool{false, true} {
			if sample.Full() || syncs == (n%2 == 0) {
				queue <- &full{n: n, syncs: syncs}
				tried++
			}
		}
	}
	close(queue)
	wait.Wait()
	t.Logf("in %s, %d starts were refused, %d members continued, and %d served after a restart on the full disk", time.Since(start), y.refused, y.alive, y.startsOn)
	record.Target(t, "full-disk-no-reserve", y.slowest <= resumeTarget, "The disk became full in %d of %d attempts. The member exited or did not start in %d cases, and no write was lost. Writes resumed within %.1f s of freeing space, including the restart.",
		y.ended+y.refused+y.alive, tried, y.ended+y.refused, y.slowest.Seconds())
}

// TestReserve covers this case: free space falls below the reserve on one member, of one and of three. Writes are
// refused, reads, deletes and compactions work; with space again writes go on by themselves.
func TestReserve(t *testing.T) {
	notInBrief(t)
	s := seed(t)
	for _, size := range []int{1, 3} {
		c := newCluster(t, size, newRand(s, uint64(size)))
		check(t, c.startAll())
		l := newLedger()
		cl, err := dial(c.members...)
		check(t, err)
		var raise, resume time.Duration
		rounds := sample.Pick(1, 25)
		for round := range rounds {
			victim := c.members[round%size]
			w := l.writer(s)
			for range 30 {
				w.one(t.Context(), cl)
			}
			little := vfs.DiskUsage{AvailBytes: 100 << 20, TotalBytes: 100 << 30, UsedBytes: 99 << 30}
			plenty := victim.disk.usage.Load()
			victim.disk.usage.Store(&little)
			start := time.Now()
			check(t, testkit.Poll(t.Context(), 20*time.Second, func() error {
				_, err := cl.Put(t.Context(), "probe", "x")
				if l.Wrote("probe", "x", err) == nil {
					return fmt.Errorf("round %d: a write succeeded, want a refusal because the disk is nearly full", round)
				}
				if !strings.Contains(err.Error(), "database space exceeded") {
					t.Fatalf("round %d: got %v, want an error about space", round, err)
				}
				return nil
			}))
			raise = max(raise, time.Since(start))
			check(t, whileFull(cl, l))
			victim.disk.usage.Store(plenty)
			start = time.Now()
			check(t, awaitPuts(t.Context(), cl, l, start))
			resume = max(resume, time.Since(start))
		}
		cl.Close()
		c.verify(l, rounds)
		record.Target(t, "full-disk", resume <= resumeTarget, "In %s on a %d-member cluster, writes were rejected within %.2f s and resumed within %.1f s.", record.Count(rounds, "round"), size, raise.Seconds(), resume.Seconds())
		for _, m := range c.members {
			m.drop()
		}
	}
}

// resumeTarget is the guaranteed time from freeing space to the next successful write.
const resumeTarget = 10 * time.Second

// awaitPuts waits until a put succeeds, for up to 30 seconds after space was freed.
func awaitPuts(ctx context.Context, cl *clientv3.Client, l *ledger, freed time.Time) error {
	deadline := freed.Add(30 * time.Second)
	ctx, cancel := context.WithDeadline(ctx, deadline) // the client waits for a member that has exited
	defer cancel()
	return testkit.Poll(ctx, time.Until(deadline), func() error {
		if !putsAgain(ctx, cl, l) {
			return errors.New("writes are refused although the disk has space")
		}
		return nil
	})
}

// putsAgain reports whether a put is taken: a delete would be while the disk is full.
func putsAgain(ctx context.Context, cl *clientv3.Client, l *ledger) bool {
	_, err := cl.Put(ctx, "probe", "y")
	return l.Wrote("probe", "y", err) == nil
}

// whileFull does what has to work while writes are refused.
func whileFull(cl *clientv3.Client, l *ledger) error {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	got, rev, err := readAll(cl)
	if err != nil {
		return err
	}
	n := 0
	for key := range got {
		if n++; n > 5 || key == "probe" {
			continue
		}
		acknowledge := l.Delete(key)
		if _, err := cl.Delete(ctx, key); err != nil {
			return err
		}
		acknowledge()
	}
	if _, err := cl.Compact(ctx, rev, clientv3.WithCompactPhysical()); err != nil {
		return err
	}
	for _, e := range cl.Endpoints() {
		if _, err := cl.Defragment(ctx, e); err != nil {
			return err
		}
	}
	if _, err := cl.Put(ctx, "probe", "x"); err == nil {
		return errors.New("a write is taken while the alarm is up")
	}
	return nil
}
