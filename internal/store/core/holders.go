package core

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/security/usage"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// A member remembers the holders of maxHolds leases, and of as many sessions. The last tenth is
// reserved for callers with fewer than fewHolds, so that a flood does not hide the holder of a lock.
const (
	maxHolds = 100_000
	fewHolds = 1000
)

// Holders is the part of Core that remembers which caller has created or last renewed each lease and
// session through this member; callers reach it as Core.Holders. It checks no permissions.
type Holders struct {
	*base
	lease    func(id int64) (mvcc.Lease, bool, error)
	session  func(id string) (catalog.Session, bool, error)
	leases   holds[int64]
	sessions holds[string]
	verified atomic.Int64 // the value of installs at the last check of all holds
}

// Hold says who has created or last renewed a lease or a session, and when.
type Hold struct {
	By usage.Caller
	At time.Time
}

// NoteLease records that the caller of ctx has granted or renewed a lease.
func (h *Holders) NoteLease(ctx context.Context, id int64) {
	h.leases.note(id, Hold{usage.From(ctx).Caller(), h.clock()}, h.hasLease)
}

func (h *Holders) noteSession(ctx context.Context, id string) {
	h.sessions.note(id, Hold{usage.From(ctx).Caller(), h.clock()}, h.hasSession)
}

// noteOps records the sessions and the updates of checks in a successful transaction.
func (h *Holders) noteOps(ctx context.Context, ops []catalog.Op) {
	for i := range ops {
		switch ops[i].Verb {
		case catalog.SessionCreate:
			h.noteSession(ctx, ops[i].Session.ID)
		case catalog.CheckSet:
			usage.From(ctx).Add(usage.CheckUpdates, 1)
		}
	}
}

// noteToken attributes a request to its verified token, unless that is the anonymous token.
func noteToken(ctx context.Context, accessor string) {
	if accessor == access.AnonymousID {
		accessor = ""
	}
	usage.From(ctx).Identify(usage.Caller{Kind: usage.Token, Name: accessor})
}

// All returns the holders of the leases and sessions that still exist.
func (h *Holders) All() (leases map[int64]Hold, sessions map[string]Hold) {
	if n := int64(h.installs.Load()); h.verified.Swap(n) != n { // a snapshot ends them without effects
		h.leases.verify(h.hasLease)
		h.sessions.verify(h.hasSession)
	}
	return h.leases.all(), h.sessions.all()
}

func (h *Holders) hasLease(id int64) bool {
	_, ok, _ := h.lease(id) // an unreadable row only loses its holder
	return ok
}

func (h *Holders) hasSession(id string) bool {
	_, ok, _ := h.session(id) // as in hasLease
	return ok
}

// applyEffects forgets the leases and sessions that applied entries have ended.
func (h *Holders) applyEffects(e *state.Effects) {
	for _, l := range e.Leases {
		if l.Op == state.LeaseRevoked {
			h.leases.drop(l.ID)
		}
	}
	for _, s := range e.Sessions {
		if s.Ended {
			h.sessions.drop(s.ID)
		}
	}
}

// holds maps the IDs of leases or sessions to their holders. The zero value is empty.
type holds[ID comparable] struct {
	mu       sync.Mutex // leaf lock
	byID     map[ID]Hold
	byCaller map[usage.Caller]int
}

// note records a hold. It checks a new ID afterward, because the ID may have been dropped just before.
func (t *holds[ID]) note(id ID, h Hold, exists func(ID) bool) {
	if h.By != (usage.Caller{}) && t.set(id, h) && !exists(id) {
		t.drop(id)
	}
}

// set records a hold if there is room for it, and reports whether it has added an ID.
func (t *holds[ID]) set(id ID, h Hold) (added bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byID == nil {
		t.byID, t.byCaller = map[ID]Hold{}, map[usage.Caller]int{}
	}
	previous, known := t.byID[id]
	full := len(t.byID) >= maxHolds || len(t.byID) >= maxHolds*9/10 && t.byCaller[h.By] >= fewHolds
	if !known && full {
		return false
	}
	if previous.By != h.By {
		t.dropLocked(id)
		t.byCaller[h.By]++
	}
	t.byID[id] = h
	return !known
}

func (t *holds[ID]) drop(id ID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropLocked(id)
}

func (t *holds[ID]) dropLocked(id ID) {
	if h, ok := t.byID[id]; ok {
		delete(t.byID, id)
		if t.byCaller[h.By]--; t.byCaller[h.By] == 0 {
			delete(t.byCaller, h.By)
		}
	}
}

func (t *holds[ID]) all() map[ID]Hold {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.byID)
}

func (t *holds[ID]) verify(exists func(ID) bool) {
	for id := range t.all() {
		if !exists(id) {
			t.drop(id)
		}
	}
}
