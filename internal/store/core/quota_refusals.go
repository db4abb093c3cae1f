package core

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/state"
)

// A write that a quota refuses often raises no alarm and never reaches the Raft log, so only the member
// that received the write knows of it. That member counts and logs the refusal.

const (
	refusalMemory   = time.Hour   // for how long a refusal is recent
	refusalLogEvery = time.Minute // for each quota
)

// RefusedWrites describes the writes that this member has refused for one cause.
type RefusedWrites struct {
	Total  int64     // since the member started
	Recent int64     // since the last pause of refusalMemory; 0 during such a pause
	Last   time.Time // of the recent refusals
}

// QuotaRefusals holds the writes that this member has refused for lack of space, by cause.
type QuotaRefusals struct {
	Prefix RefusedWrites // a refusal is no longer recent once its quota was raised or removed
	Store  RefusedWrites // the store's quota, without an alarm
	Alarm  RefusedWrites // during a NOSPACE alarm, whatever its cause
}

// quotaRefusals holds the tallies that belong to no meter.
type quotaRefusals struct {
	prefixes     atomic.Int64 // includes the quotas that have been removed
	store, alarm refusalTally
}

// refusalTally counts the refusals of one quota.
type refusalTally struct {
	mu       sync.Mutex // leaf lock, which may be taken under meters.mu
	writes   RefusedWrites
	loggedAt time.Time
	logged   int64 // writes.Total at that time
}

// add counts a refusal. If a log line is due, add returns the number of refusals since the previous
// line, and otherwise 0.
func (t *refusalTally) add(now time.Time) (unlogged int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expire(now)
	t.writes.Total++
	t.writes.Recent++
	t.writes.Last = now

	if t.logged > 0 && now.Sub(t.loggedAt).Abs() < refusalLogEvery {
		return 0
	}
	unlogged = t.writes.Total - t.logged
	t.loggedAt, t.logged = now, t.writes.Total
	return unlogged
}

func (t *refusalTally) read(now time.Time) RefusedWrites {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expire(now)
	return t.writes
}

// expire forgets refusals that are no longer recent. The caller holds t.mu.
func (t *refusalTally) expire(now time.Time) {
	if now.Sub(t.writes.Last) >= refusalMemory {
		t.writes = RefusedWrites{Total: t.writes.Total}
	}
}

// resolve forgets the recent refusals, because an admin has removed their cause.
func (t *refusalTally) resolve() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.writes = RefusedWrites{Total: t.writes.Total}
}

// notePrefixRefusal records that the quota of x has refused a write. The log line has the limit instead
// of the prefix, which is user data.
func notePrefixRefusal(b *base, x *meter) {
	b.quotaRefusals.prefixes.Add(1)
	if n := x.refusals.add(b.clock()); n > 0 {
		b.log.Warn("refused writes that would exceed the quota of a prefix; see `holdfast quota list`",
			"error", errPrefixQuota, "writes", n, "keyspace", x.space.Name(), "bytes", x.used.Load(), "quota", x.limit.Load())
	}
}

// noteStoreRefusal records a client's write that failed with err, if the whole store lacked space.
func noteStoreRefusal(b *base, err error) {
	if !errors.Is(err, state.ErrNoSpace) || fault.From(err) == errPrefixQuota {
		return
	}
	g := b.acquire()
	alarmed := g.machine.HasAlarm(state.AlarmNoSpace)
	g.release()

	tally, message := &b.quotaRefusals.store, "refused writes that would exceed the quota of the store; see `holdfast status`"
	if alarmed {
		tally, message = &b.quotaRefusals.alarm, "refused writes because the NOSPACE alarm is raised; see `holdfast status`"
	}
	if n := tally.add(b.clock()); n > 0 {
		b.log.Warn(message, "error", err, "writes", n)
	}
}

// QuotaRefusals returns the writes that this member has refused. It checks no permissions.
func (p *Prefixes) QuotaRefusals() QuotaRefusals {
	now := p.clock()
	all := QuotaRefusals{
		Prefix: RefusedWrites{Total: p.quotaRefusals.prefixes.Load()},
		Store:  p.quotaRefusals.store.read(now),
		Alarm:  p.quotaRefusals.alarm.read(now),
	}
	for _, x := range p.meters.all() {
		writes := x.refusals.read(now)
		all.Prefix.Recent += writes.Recent
		if writes.Last.After(all.Prefix.Last) {
			all.Prefix.Last = writes.Last
		}
	}
	return all
}
