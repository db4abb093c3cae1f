// Package usage counts in memory what each caller asks of a member, for `holdfast top`. A [Table]
// holds the counters, a [Conn] belongs to a connection, and a [Request] is the context of a request.
//
// Counting a request takes no lock and allocates nothing. In return, the few requests that finish
// while their caller is removed from a full table may be lost. docs/reference/usage.md describes the
// counters and their bounds.
package usage

import (
	"cmp"
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// The kinds of callers.
const (
	Subject     = "subject"
	User        = "user"
	Certificate = "certificate"
	Token       = "token"
	Address     = "address"
	Other       = "other" // the sum of the callers that were removed from a full table
)

// Caller identifies a caller. Its name must have been verified, and must not be a secret.
type Caller struct{ Kind, Name string }

// String returns the kind and the name, as in "subject shop".
func (c Caller) String() string { return c.Kind + " " + c.Name }

// Counter selects one of a caller's counters.
type Counter int

// The counters before Connections are totals, and the others are current values.
const (
	Requests Counter = iota
	Errors
	BytesRead
	BytesWritten
	WorkNanoseconds
	Renewals
	CheckUpdates
	Connections
	Watches
	numCounters
)

// Counts holds the value of each Counter.
type Counts [numCounters]int64

// Addresses have their own limit, so that unauthenticated clients cannot displace a named caller.
const (
	maxNamed     = 4096
	maxAddresses = 1024
)

// account holds the counters of one caller.
type account struct {
	Caller
	counts  [numCounters]atomic.Int64
	removed atomic.Bool // the counts have moved to Table.other

	// Table.mu guards these fields, which trimLocked sets.
	weight, growth int64
}

func (a *account) load() (c Counts) {
	for i := range c {
		c[i] = a.counts[i].Load()
	}
	return c
}

// Table holds the counters of a member. It is safe for concurrent use.
type Table struct {
	since time.Time
	seed  maphash.Seed
	cache [2048]atomic.Pointer[account] // by the hash of the name
	other account

	mu               sync.Mutex // leaf lock
	named, addresses map[Caller]*account
}

// NewTable returns an empty table.
func NewTable() *Table {
	return &Table{since: time.Now(), seed: maphash.MakeSeed(), named: map[Caller]*account{}, addresses: map[Caller]*account{}}
}

// Since returns when the table began to count.
func (t *Table) Since() time.Time { return t.since }

// Counts returns the counters of all callers.
func (t *Table) Counts() map[Caller]Counts {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := make(map[Caller]Counts, len(t.named)+len(t.addresses)+1)
	for _, pool := range []map[Caller]*account{t.named, t.addresses} {
		for c, a := range pool {
			all[c] = a.load()
		}
	}
	if rest := t.other.load(); rest != (Counts{}) {
		all[Caller{Kind: Other}] = rest
	}
	return all
}

// account returns the account of c, and creates it if necessary.
func (t *Table) account(c Caller) *account {
	slot := &t.cache[maphash.String(t.seed, c.Name)%uint64(len(t.cache))]
	a := slot.Load()
	if a != nil && a.Caller == c && !a.removed.Load() {
		return a
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	pool, limit := t.named, maxNamed
	if c.Kind == Address {
		pool, limit = t.addresses, maxAddresses
	}
	if a = pool[c]; a == nil {
		if len(pool) >= limit {
			t.trimLocked(pool)
		}
		a = &account{Caller: c}
		pool[c] = a
	}
	slot.Store(a)
	return a
}

// trimLocked moves a quarter of a pool to t.other. It keeps the half that has used the most, and the
// quarter that has grown the most since the previous call. Many light callers can therefore neither
// displace a heavy caller nor keep a new heavy caller out.
func (t *Table) trimLocked(pool map[Caller]*account) {
	all := slices.Collect(maps.Values(pool))
	for _, a := range all {
		c := a.load()
		weight := c[Requests] + (c[BytesRead]+c[BytesWritten])>>10 + c[WorkNanoseconds]>>16 + 16*(c[Connections]+c[Watches])
		a.weight, a.growth = weight, weight-a.weight
	}
	slices.SortFunc(all, func(a, b *account) int { return cmp.Compare(a.weight, b.weight) })
	light := all[:len(all)/2]
	slices.SortStableFunc(light, func(a, b *account) int { return cmp.Compare(a.growth, b.growth) })
	for _, a := range light[:len(light)/2] {
		a.removed.Store(true)
		delete(pool, a.Caller)
		for i, n := range a.load() {
			t.other.counts[i].Add(n)
		}
	}
}

// share is what one connection or request contributes to a current value. Table.mu guards it.
type share struct {
	of *account
	n  int64
}

// replaceLocked withdraws s from a current value, and contributes next instead.
func (t *Table) replaceLocked(c Counter, s *share, next share) {
	t.addLocked(s.of, c, -s.n)
	t.addLocked(next.of, c, next.n)
	*s = next
}

func (t *Table) addLocked(a *account, c Counter, n int64) {
	switch {
	case n == 0:
	case a.removed.Load():
		t.other.counts[c].Add(n)
	default:
		a.counts[c].Add(n)
	}
}
