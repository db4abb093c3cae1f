package core

import (
	"time"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	leasesPerRevoke     = 500  // expired leases per proposal
	leasesPerCheckpoint = 1000 // leases per checkpoint
	leasesPerScan       = 8192 // leases that one tick examines for checkpoints, while renewals wait
	leaseTTLUnknown     = -1
	leaseTTLNotServed   = 0
)

// lessor tracks lease expiry on the leader. It also schedules checkpoints, which record the
// remaining TTL of long leases in the Raft log so that repeated elections cannot extend a lease
// indefinitely.
type lessor struct {
	expiryClock[int64, checkpoint]
	interval      time.Duration // checkpoint interval; 0 disables checkpoints
	checkpointAt  time.Time     // time of the next scan for due checkpoints
	scanned       int           // position of that scan in the schedule
	checkpointSeq uint64        // sequence number of the last checkpoint that shortened a lease
}

// checkpoint holds the checkpoint state of one lease.
type checkpoint struct {
	next time.Time // time of the next checkpoint; zero means never
	seq  uint64    // sequence number of the applied or proposed checkpoint that a renewal must undo, or 0
}

type leaseTimer = expiryTimer[int64, checkpoint]

// ttlOf returns the granted TTL in seconds.
func ttlOf(t *leaseTimer) int64 { return int64(t.value.ttl / time.Second) }

// setup must be called before any other method.
func (l *lessor) setup(election, interval time.Duration) {
	l.first, l.grace, l.onStart, l.interval = minLease, gracePeriod(election), l.plan, interval
}

// minLease is the smallest lease ID.
const minLease = -1 << 63

// leaseLifetime returns the lifetime of a lease from its row.
func leaseLifetime(row mvcc.Lease) lifetime[int64] {
	left := row.TTL
	if row.Remaining > 0 {
		left = row.Remaining
	}
	return lifetime[int64]{id: row.ID, ttl: seconds(row.TTL), remaining: seconds(left)}
}

// seconds converts n seconds to a Duration, capped at the maximum Duration. etcd's maximum lease
// TTL of 9e9 seconds is 285 years.
func seconds(n int64) time.Duration {
	const most = int64(1<<63-1) / int64(time.Second)
	return time.Duration(min(n, most)) * time.Second
}

// plan schedules the next checkpoint when the timer of a lease starts. A lease that starts with
// less than its full TTL was shortened by a previous leader's checkpoint.
func (l *lessor) plan(t *leaseTimer, now time.Time) {
	c := &t.value.extra
	c.next = time.Time{}
	if l.interval > 0 && t.value.ttl > l.interval {
		c.next = now.Add(l.interval)
	}
	if t.at.Sub(now) < t.value.ttl {
		l.checkpointSeq++
		c.seq = l.checkpointSeq
	}
}

// applyEffects updates the timers after applied entries have changed leases. Checkpoints are
// ignored because the leader already tracks its own checkpoints in due and confirmUndo.
func (l *lessor) applyEffects(effects []state.LeaseEffect, now time.Time) {
	for _, e := range effects {
		switch e.Op {
		case state.LeaseGranted:
			l.start(leaseLifetime(mvcc.Lease{ID: e.ID, TTL: e.TTL}), now)
		case state.LeaseRevoked:
			l.drop(e.ID)
		case state.LeaseCheckpointed:
		}
	}
}

// renewed is the result of a renewal. ttl is 0 if the lease is unknown or has expired. A nonzero
// checkpointSeq means that a checkpoint in the Raft log has shortened the lease. The caller must
// then write a new checkpoint and call confirmUndo before acknowledging the renewal. Without the
// new checkpoint, the next leader would expire the lease early.
type renewed struct {
	ttl                 int64
	checkpointSeq, term uint64
}

// renew restarts the timer of a lease, as the leader of term.
func (l *lessor) renew(id int64, term uint64, now time.Time, row func(id int64) (lifetime[int64], error)) (renewed, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	running, err := l.runningLocked(term)
	if err != nil {
		return renewed{}, err
	}
	if !running {
		life, err := row(id)
		if err == nil && life.remaining < life.ttl {
			err = ErrNotLeader // only a running clock can undo a checkpoint
		}
		return renewed{ttl: int64(life.ttl / time.Second)}, err
	}
	t, err := l.findLocked(id, row)
	if err != nil || t == nil || !t.pending() || !l.cutoffLocked(now).Before(t.at) {
		return renewed{ttl: leaseTTLNotServed}, err
	}
	l.renewLocked(t, now)
	return renewed{ttlOf(t), t.value.extra.seq, l.term}, nil
}

// confirmUndo is called once a checkpoint with the full TTL has been applied, superseding the
// checkpoint recorded in r. It reports whether the renewal is valid.
func (l *lessor) confirmUndo(id int64, r renewed) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.timers[id]
	switch {
	case !l.leads || l.term != r.term:
		return true // the current leader has read the new row
	case t == nil || t.value.extra.seq != 0 && t.value.extra.seq != r.checkpointSeq:
		return false // the lease expired or was shortened again, so retry the renewal
	}
	t.value.extra.seq = 0
	return true
}

// remainingTTL returns the granted and remaining TTL of a lease in seconds. The remaining TTL is -1
// if the lease is unknown or has expired.
func (l *lessor) remainingTTL(id int64, now time.Time, row func(id int64) (lifetime[int64], error)) (granted, ttl int64, leads bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t, err := l.findLocked(id, row)
	if err != nil || t == nil {
		return 0, leaseTTLUnknown, l.leads, err
	}
	granted, ttl = ttlOf(t), int64(t.at.Sub(now)/time.Second)
	if !t.pending() || t.at.Sub(l.cutoffLocked(now)) <= -time.Second {
		return granted, leaseTTLUnknown, true, nil
	}
	return granted, max(ttl, 0), true, nil
}

// due returns the leases that are due for a checkpoint, with their remaining TTLs.
func (l *lessor) due(now time.Time) (record map[int64]int64, term uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	began := l.from.Add(-l.grace)
	if !l.leads || l.interval == 0 || now.Before(l.checkpointAt) || now.Before(began.Add(l.interval)) {
		return nil, 0
	}
	// A timer that moves behind the position is left to a later scan.
	for end := l.scanned + leasesPerScan; l.scanned < len(l.schedule.timers); l.scanned++ {
		if len(record) >= leasesPerCheckpoint || l.scanned == end {
			return record, l.term // the next tick handles the remaining leases
		}
		t := l.schedule.timers[l.scanned]
		c := &t.value.extra
		if c.next.IsZero() || now.Before(c.next) || !now.Before(t.at) {
			continue
		}
		if left := int64((t.at.Sub(now) + time.Second - 1) / time.Second); left < ttlOf(t) {
			if record == nil {
				record = map[int64]int64{}
			}
			record[t.value.id] = left
			l.checkpointSeq++
			c.seq = l.checkpointSeq
		}
		c.next = now.Add(l.interval)
	}
	l.checkpointAt, l.scanned = now.Add(min(l.interval, time.Second)), 0
	return record, l.term
}
