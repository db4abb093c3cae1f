package core

import (
	"time"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	leasesPerRevoke   = 500  // expired leases in one proposal
	leasesPerRecord   = 1000 // leases in one checkpoint
	leaseTTLUnknown   = -1
	leaseTTLNotServed = 0
)

// lessor is the leader's clock of leases. It also plans their checkpoints: the remaining time of long leases is recorded in the log, so
// that repeated elections cannot prolong them for ever.
type lessor struct {
	expiryClock[int64, checkpoint]
	interval time.Duration // of checkpoints; 0: none
	recordAt time.Time     // when to look for due checkpoints next
	shorts   uint64        // counter: gives a number to each checkpoint that shortens a lease
}

// checkpoint is the lessor's data about the checkpoints of one lease.
type checkpoint struct {
	next  time.Time // when to record the remaining time next; zero: never
	short uint64    // number of the checkpoint that shortened the lease, applied or proposed; a renewal has to undo it; 0: none
}

type leaseTimer = expiryTimer[int64, checkpoint]

// ttlOf returns the granted time to live in seconds.
func ttlOf(t *leaseTimer) int64 { return int64(t.value.life / time.Second) }

// setup must be called before any other method. A new leader gives every lease one election timeout more than it had left, because
// clients could not renew while there was no leader.
func (l *lessor) setup(election, interval time.Duration) {
	l.first, l.grace, l.begun, l.interval = minLease, election, l.plan, interval
}

// minLease is the smallest lease id.
const minLease = -1 << 63

// leaseLifetime returns the lifetime of a lease from its row.
func leaseLifetime(row mvcc.Lease) lifetime[int64] {
	left := row.TTL
	if row.Remaining > 0 {
		left = row.Remaining
	}
	return lifetime[int64]{id: row.ID, life: seconds(row.TTL), left: seconds(left)}
}

// seconds returns n seconds, limited to the longest Duration: 9e9 s, etcd's longest lease, is 285 years.
func seconds(n int64) time.Duration {
	const most = int64(1<<63-1) / int64(time.Second)
	return time.Duration(min(n, most)) * time.Second
}

// plan sets the time of the next checkpoint when the timer of a lease starts. A lease that starts with less than its full TTL was
// shortened by a checkpoint of a former leader.
func (l *lessor) plan(t *leaseTimer, now time.Time) {
	c := &t.value.more
	c.next = time.Time{}
	if l.interval > 0 && t.value.life > l.interval {
		c.next = now.Add(l.interval)
	}
	if t.at.Sub(now) < t.value.life {
		l.shorts++
		c.short = l.shorts
	}
}

// applyEffects updates the timers after the log has changed leases. It ignores checkpoints: only the leader proposes them, and its
// methods due and undone keep account of them.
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

// renewed is the result of a renewal. ttl is 0 if the lease is unknown or has ended. If short is not 0, a checkpoint in the log has
// shortened the lease. Before the renewal is answered, the caller has to write a new checkpoint and call undone. Otherwise the next
// leader, which knows only the log, would end the lease early.
type renewed struct {
	ttl         int64
	short, term uint64
}

// renew restarts the timer of a lease. leads is false if this member does not lead.
func (l *lessor) renew(id int64, now time.Time, row func(id int64) (lifetime[int64], error)) (r renewed, leads bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t, err := l.findLocked(id, row)
	if err != nil || t == nil || !t.pending() || !now.Before(t.at) {
		return renewed{ttl: leaseTTLNotServed}, l.leads, err
	}
	l.renewLocked(t, now)
	return renewed{ttlOf(t), t.value.more.short, l.term}, true, nil
}

// undone is called after the log has applied a checkpoint with the full TTL, which replaces the one that r names. It reports whether
// the renewal is valid.
func (l *lessor) undone(id int64, r renewed) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.timers[id]
	switch {
	case !l.leads || l.term != r.term:
		return true // the present leader has read the new row
	case t == nil || t.value.more.short != 0 && t.value.more.short != r.short:
		return false // the lease has ended, or was shortened again: renew it again
	}
	t.value.more.short = 0
	return true
}

// left returns the remaining seconds of a lease; -1 if it is unknown or has ended.
func (l *lessor) left(id int64, now time.Time, row func(id int64) (lifetime[int64], error)) (granted, ttl int64, leads bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t, err := l.findLocked(id, row)
	if err != nil || t == nil {
		return 0, leaseTTLUnknown, l.leads, err
	}
	granted, ttl = ttlOf(t), int64(t.at.Sub(now)/time.Second)
	if !t.pending() || ttl < 0 {
		ttl = leaseTTLUnknown
	}
	return granted, ttl, true, nil
}

// due returns the leases to checkpoint now, with their remaining time.
func (l *lessor) due(now time.Time) (record map[int64]int64, term uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	began := l.from.Add(-l.grace)
	if !l.leads || l.interval == 0 || now.Before(l.recordAt) || now.Before(began.Add(l.interval)) {
		return nil, 0
	}
	for _, t := range l.line.timers {
		if len(record) >= leasesPerRecord {
			return record, l.term // the rest at the next tick
		}
		c := &t.value.more
		if c.next.IsZero() || now.Before(c.next) || !now.Before(t.at) {
			continue
		}
		if left := int64((t.at.Sub(now) + time.Second - 1) / time.Second); left < ttlOf(t) {
			if record == nil {
				record = map[int64]int64{}
			}
			record[t.value.id] = left
			l.shorts++
			c.short = l.shorts
		}
		c.next = now.Add(l.interval)
	}
	l.recordAt = now.Add(min(l.interval, time.Second))
	return record, l.term
}
