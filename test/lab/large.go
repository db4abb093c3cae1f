package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/availability"
	"holdfast.dev/holdfast/test/history"
)

// ballast is the prefix of the fleet's keys, and of the keys that the faults in this file write.
// They are too many or too large for the history, so the recorders omit them. Every transaction
// that changes ballast also writes markerKey, and is recorded as that write, so that the history
// explains every revision.
const (
	ballast   = "~/"
	markerKey = "marker"
)

const (
	largeTimeout  = 3 * time.Minute // for one step of a fault
	snapshotRate  = 5_000_000       // bytes per second
	outrunEntries = 3000            // three times the members' snapshot-count
)

// commitBallast sends ops once, in a transaction with a write of markerKey.
func (c *client) commitBallast(ctx context.Context, slot int, conn *clientv3.Client, limit time.Duration, ops []clientv3.Op) (history.Response, history.Outcome) {
	r := history.Request{Kind: history.Put, Key: markerKey, Value: c.l.unique()}
	return c.record(ctx, slot, r, limit, func(ctx context.Context) (history.Response, error) {
		txn, err := conn.Txn(ctx).Then(append([]clientv3.Op{clientv3.OpPut(r.Key, r.Value)}, ops...)...).Commit()
		if err != nil {
			return history.Response{}, err
		}
		return history.Response{Kind: history.Put, Revision: txn.Header.Revision}, nil
	})
}

// writeBallast commits ops through a member. It repeats them if the outcome is unknown.
func (i *incident) writeBallast(ctx context.Context, m *member, ops ...clientv3.Op) (revision int64, err error) {
	c := i.l.client()
	conn, err := i.c.client(m.slot)
	if err != nil {
		return 0, err
	}
	err = testkit.PollSlowly(ctx, largeTimeout, func() error {
		response, outcome := c.commitBallast(ctx, m.slot, conn, time.Minute, ops)
		if revision = response.Revision; outcome != history.Answered {
			return fmt.Errorf("a write through %s fails: %s", m.Name, c.why)
		}
		return nil
	})
	return revision, err
}

// writeBatches commits the transactions batch(0) to batch(n-1), a few at a time.
func (i *incident) writeBatches(ctx context.Context, m *member, n int, batch func(n int) []clientv3.Op) error {
	var next atomic.Int64
	var work sync.WaitGroup
	errs := make([]error, 4)
	for w := range errs {
		work.Go(func() {
			for b := int(next.Add(1)) - 1; b < n && errs[w] == nil && ctx.Err() == nil; b = int(next.Add(1)) - 1 {
				_, errs[w] = i.writeBallast(ctx, m, batch(b)...)
			}
		})
	}
	work.Wait()
	return errors.Join(append(errs, ctx.Err())...)
}

// dropBallast waits until the watchers have passed the deletion of the ballast below prefix, checks
// that no member has kept a key, and compacts the store, so that later faults start from a small state.
func (i *incident) dropBallast(ctx context.Context, through *member, prefix string) error {
	revision, err := i.writeBallast(ctx, through)
	if err == nil {
		err = i.lab.awaitWatchers(ctx, revision, largeTimeout)
	}
	if err != nil {
		return err
	}
	for _, m := range i.c.all() {
		conn, err := i.c.client(m.slot)
		if err != nil {
			return err
		}
		if err := testkit.PollSlowly(ctx, largeTimeout, func() error {
			call, done := context.WithTimeout(ctx, time.Minute)
			defer done()
			left, err := conn.Get(call, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
			if err == nil && left.Count > 0 {
				i.lab.wrong("deletion", fmt.Sprintf("%s has %d keys below %s after their deletion", m.Name, left.Count, prefix))
			}
			return err
		}); err != nil {
			return fmt.Errorf("counting the keys on %s: %w", m.Name, err)
		}
	}
	i.l.client().ask(ctx, history.Request{Kind: history.Compact, Revision: revision})
	return nil
}

// largeDelete writes many keys, and deletes them with one request.
func (i *incident) largeDelete(ctx context.Context) error {
	const perBatch = 127 // a transaction has at most 128 operations
	m, keys, prefix := i.shuffled()[0], i.lab.o.deleteKeys, ballast+i.l.unique()+"/"
	if err := i.writeBatches(ctx, m, (keys+perBatch-1)/perBatch, func(n int) (ops []clientv3.Op) {
		for k := n * perBatch; k < min((n+1)*perBatch, keys); k++ {
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("%s%08d", prefix, k), "ballast"))
		}
		return ops
	}); err != nil {
		return err
	}
	for _, w := range i.lab.watchers {
		w.largestDeletion.Store(0)
		w.stay.Store(true)
		defer w.stay.Store(false)
	}
	began := time.Now()
	if _, err := i.writeBallast(ctx, m, clientv3.OpDelete(prefix, clientv3.WithPrefix())); err != nil {
		return err
	}
	i.note("%d keys through %s in %.1f s", keys, m.Name, time.Since(began).Seconds())
	if err := i.dropBallast(ctx, m, prefix); err != nil {
		return err
	}
	for _, w := range i.lab.watchers {
		if got := w.largestDeletion.Load(); w.span == allKeys && got != int64(keys) {
			i.lab.wrong("watch", fmt.Sprintf("a watch of all keys received %d deletions at one revision, want %d", got, keys))
		}
	}
	return nil
}

// largeSnapshot lets a follower miss so much that it needs a large snapshot, and then restarts it
// behind a slow link while the clients continue to write.
func (i *incident) largeSnapshot(ctx context.Context) error {
	if !i.c.net.narrow {
		i.missed = true
		i.note("this kernel has no tbf: left out")
		return nil
	}
	leader, followers := i.roles(ctx)
	m, megabytes, prefix := followers[0], i.lab.o.snapshotMB, ballast+i.l.unique()+"/"
	i.c.down(m)
	before := snapshotsOf(m)
	err := i.writeMegabytes(ctx, leader, prefix)
	if err == nil {
		err = i.outrun(ctx, leader)
	}
	err = errors.Join(err, i.c.net.limitInput(m.slot, snapshotRate), i.c.up(m))
	if err == nil {
		i.awaitCatchUp(ctx, m, 2*time.Minute+time.Duration(4*megabytes)*1e6*time.Second/snapshotRate)
	}
	if err = errors.Join(err, i.c.net.limitInput(m.slot, 0)); err != nil {
		return err
	}
	if err := i.c.ready(ctx, m, largeTimeout); err != nil {
		return err
	}
	snapshots := snapshotsOf(m) - before
	i.missed = snapshots == 0
	i.note("it installed %d snapshots", snapshots)
	return i.deleteMegabytes(ctx, leader, prefix)
}

// megabyte returns the prefix of the nth megabyte below prefix.
func megabyte(prefix string, n int) string { return fmt.Sprintf("%s%06d/", prefix, n) }

// writeMegabytes writes -snapshot-mb of ballast below prefix.
func (i *incident) writeMegabytes(ctx context.Context, through *member, prefix string) error {
	return i.writeBatches(ctx, through, i.lab.o.snapshotMB, func(n int) (ops []clientv3.Op) {
		for k := range 20 {
			ops = append(ops, clientv3.OpPut(fmt.Sprint(megabyte(prefix, n), k), randomValue(50_000)))
		}
		return ops
	})
}

// deleteMegabytes undoes writeMegabytes.
func (i *incident) deleteMegabytes(ctx context.Context, through *member, prefix string) error {
	if err := i.writeBatches(ctx, through, i.lab.o.snapshotMB, func(n int) []clientv3.Op {
		return []clientv3.Op{clientv3.OpDelete(megabyte(prefix, n), clientv3.WithPrefix())}
	}); err != nil {
		return err
	}
	return i.dropBallast(ctx, through, prefix)
}

// randomValue returns a value that does not compress.
func randomValue(size int) string {
	value := make([]byte, size)
	_, _ = rand.Read(value) // never fails
	return string(value)
}

// outrun writes until the log has grown by outrunEntries. Concurrent writes may share an entry.
func (i *incident) outrun(ctx context.Context, leader *member) error {
	for first := uint64(0); ; {
		var index uint64
		if err := testkit.PollSlowly(ctx, largeTimeout, func() error {
			s, err := i.c.status(ctx, leader, opTimeout)
			if err == nil {
				index = s.RaftIndex
			}
			return err
		}); err != nil {
			return err
		}
		if first == 0 {
			first = index
		}
		if index >= first+outrunEntries {
			return nil
		}
		if err := i.writeBatches(ctx, leader, 200, func(int) []clientv3.Op { return nil }); err != nil {
			return err
		}
	}
}

// awaitCatchUp waits until m serves a linearizable read. Until then, the status must report it.
func (i *incident) awaitCatchUp(ctx context.Context, m *member, limit time.Duration) {
	outage := &availability.Outage{What: m.Name + " has been catching up", Reduced: true}
	began := time.Now()
	for ctx.Err() == nil && i.c.ready(ctx, m, 0) != nil {
		if time.Since(began) > limit {
			i.note("%s has not caught up", m.Name)
			if i.lab.o.judgesLiveness() {
				i.lab.wrong("catching up", fmt.Sprintf("%s has not caught up within %s at %d bytes per second\n%s", m.Name, limit, snapshotRate, tail(m.log)))
			}
			return
		}
		i.lab.observe(ctx, outage, true)
		wait(ctx, 200*time.Millisecond)
	}
	i.note("%s caught up in %.1f s", m.Name, time.Since(began).Seconds())
}

// snapshotsOf returns how many snapshots a Holdfast or etcd member has logged.
func snapshotsOf(m *member) int {
	return len(regexp.MustCompile(`installed a snapshot|applied snapshot`).FindAllIndex(m.logFrom(0), -1))
}
