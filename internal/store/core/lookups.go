package core

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// maxWait is the maximum time that a lookup blocks: Consul's limit of ten minutes plus its maximum
// jitter of one sixteenth.
const maxWait = 10*time.Minute + 10*time.Minute/16

// LookupRequest is a query on Consul's catalog or KV store.
//
// If both MinIndex and Wait are set, the lookup blocks until the answer's index exceeds MinIndex or
// Wait elapses. After Wait, it returns the current answer, whose index may be below MinIndex. If
// the history since MinIndex has been compacted, a change cannot be ruled out, and the lookup
// returns immediately, with an index above MinIndex.
type LookupRequest struct {
	Query        catalog.Query
	Serializable bool          // read this member's applied state without contacting the cluster
	MinIndex     uint64        // if 0, the lookup does not block
	Wait         time.Duration // if 0, the lookup does not block; capped at 10m37.5s
	// ListPolicy makes a KV prefix query require the list permission on the prefix, as Consul's
	// enable_key_list_policy does. The server sets it from its own configuration.
	ListPolicy bool
	// Shared states that the caller will not reorder or remove elements of the answer, so a cached
	// answer need not be copied.
	Shared bool
	// Part is the part of the answer that the caller needs. A server of an earlier release returns the
	// whole answer. With Part.Names, a change that affects only nodes does not end the wait.
	Part catalog.Part
}

// Answer is the result of a LookupRequest. Callers with the same query may share the elements of
// its slices and its map. A caller may reorder or remove elements but must not modify them.
type Answer struct {
	catalog.Answer
	KnownLeader bool          // whether this member knows a leader
	LastContact time.Duration // time since the last contact with a leader; 0 on the leader and for linearizable requests
	// Hidden is a space in which the caller lacks a read permission, if something was removed from
	// the answer for that reason. It is meant for the agent's log.
	Hidden policy.Space
	// Filtered reports that something was removed, and that the caller may be told so.
	Filtered bool

	cached     *cachedAnswer // nil if the answer is not cached
	restricted restriction
}

// Lookups is the part of Core that serves queries on Consul's catalog and KV store, including
// blocking queries; callers reach it as Core.Lookups.
type Lookups struct {
	*base
	hubs    *hubs
	count   atomic.Int64
	flights flights
	cache   answerCache

	mu        sync.Mutex
	deadlines timeline[*waitingLookup]
	changed   chan struct{} // closed when permissions change, a certificate is revoked, the state is replaced or Core closes
}

func newLookups(b *base, h *hubs) *Lookups {
	return &Lookups{
		base: b, hubs: h, changed: make(chan struct{}),
		flights: flights{byQuery: map[catalog.Query]*flight{}},
		cache:   answerCache{limit: cmp.Or(b.limits.CatalogBytes, defaultCatalogBytes), following: make(chan struct{}, 1)},
	}
}

// Lookup runs a query, and removes from the answer what the principal may not read. A blocked
// lookup holds no storage snapshot and is woken only by changes to the keys that the answer depends
// on. Lookup returns an error if ctx is done, the Core is closed, or the principal loses permission
// to read the answer. Unless Serializable is set, Lookup also fails when the LeaderLost channel is
// closed.
func (l *Lookups) Lookup(ctx context.Context, who policy.Principal, r LookupRequest) (Answer, error) {
	found, err := l.lookup(ctx, &who, &r)
	if err != nil {
		l.refusedSlowly(ctx, who, "lookup", err)
		return Answer{}, err
	}
	l.data.noteLookup(who, &r.Query, &found)
	return found, nil
}

func (l *Lookups) lookup(ctx context.Context, who *policy.Principal, r *LookupRequest) (Answer, error) {
	if err := l.checkRead(ctx, r.Serializable); err != nil {
		return Answer{}, err
	}
	if err := l.resolveRead(ctx, who, r.Serializable); err != nil {
		return Answer{}, err
	}
	if r.blocks() {
		return l.await(ctx, *who, r)
	}
	seen, err := l.readAuthorized(ctx, *who, r)
	if err != nil {
		return Answer{}, err
	}
	return l.answerOf(seen, r), nil
}

// datedAnswer is an answer together with the compact revision of its space.
type datedAnswer struct {
	catalog.Answer
	exact     bool // the answer depends on a single key, whose latest version shows whether it has changed
	compacted uint64
	shared    bool // the slices and the map must be cloned before they are modified
	cached    *cachedAnswer
	hidden    policy.Space // see Answer.Hidden
	filtered  bool         // see Answer.Filtered

	restricted    restriction
	servicesIndex uint64 // see catalog.View; 0 if it is unknown
}

// index returns the index to report to the caller. For an answer that depends on several keys, the
// index is at least the compact revision, because the tombstone of a deleted key may have been
// compacted.
func (s *datedAnswer) index() uint64 {
	if s.exact {
		return s.Index
	}
	return max(s.Index, s.compacted)
}

// indexAfter returns the index to report to a caller that has seen the given index. If that index was
// compacted or lost in a forced recovery, the answer's own index can be lower. A caller that ignores
// lower indexes would then miss the change, and repeat a query that never blocks.
func (s *datedAnswer) indexAfter(seen uint64) uint64 {
	if s.index() < seen && seen <= s.compacted {
		return s.compacted
	}
	return s.index()
}

// newer reports whether the answer has changed, or may have changed, since index.
func (s *datedAnswer) newer(index uint64) bool {
	// The caller's index was a revision of this key. If the key's index is now lower, the key has
	// since been deleted and its tombstone compacted.
	return s.index() > index || s.Index < index && index < s.compacted
}

// sameServices reports whether the answer is known to have had the same services at index.
func (s *datedAnswer) sameServices(index uint64) bool {
	return 0 < s.servicesIndex && s.servicesIndex <= index && index <= s.Index
}

func (r *LookupRequest) blocks() bool { return r.MinIndex > 0 && r.Wait > 0 }

func (r *LookupRequest) namesOnly() bool {
	return r.Part.Names && r.Query.Kind == catalog.QueryServiceNames
}

// Listed returns the prefix on which the request requires the list permission, if there is one.
func (r *LookupRequest) Listed() (prefix policy.Resource, required bool) {
	if q := &r.Query; q.Kind == catalog.QueryPairs || q.Kind == catalog.QueryKeys {
		return policy.Resource{Space: policy.Key, Name: q.Name}, r.ListPolicy
	}
	// Locks are listed with their keys, which can have any prefix.
	return policy.Resource{Space: policy.Key}, r.ListPolicy && r.Query.Kind == catalog.QueryLocks
}

// authorize returns an error unless who may make the request.
func (r *LookupRequest) authorize(m *state.Machine, who policy.Principal) error {
	if prefix, required := r.Listed(); required {
		return m.AuthorizeResource(who, policy.List, prefix)
	}
	return m.AuthorizeLookup(who, r.Query)
}

// readAuthorized reads the part of the answer that who may see. Callers with the same query can share
// one read, and each caller filters its own copy.
func (l *Lookups) readAuthorized(ctx context.Context, who policy.Principal, r *LookupRequest) (s datedAnswer, err error) {
	id, _ := querySpace(r.Query)
	needed := l.current.Load().machine.Space(id).Revision() // a wait for a turn does not outdate the answer
	read := func(m *state.Machine, who policy.Principal, work *turns.Work) (err error) {
		s, err = l.readFiltered(m, who, work, r, needed)
		return err
	}
	if r.Query.Kind == catalog.QueryPair { // a single key never waits
		err = l.read(who, func(m *state.Machine, who policy.Principal) error { return read(m, who, nil) })
	} else {
		err = scan(l.base, ctx, who, read)
	}
	return s, err
}

// readFiltered is one attempt of readAuthorized. The answer is at least as new as the revision needed.
func (l *Lookups) readFiltered(m *state.Machine, who policy.Principal, work *turns.Work, r *LookupRequest, needed int64) (s datedAnswer, err error) {
	if r.Query.Paged() {
		return readListing(m, who, work, r)
	}
	before := m.Access()
	if err := r.authorize(m, who); err != nil {
		return s, err
	}
	q, caller := r.Query, Caller{Who: who, View: m.PolicyView()}
	all := q.Kind == catalog.QueryPair || caller.seesAll(q) // authorize has decided on the only key
	if !all {
		q.Separator = "" // rules apply to whole keys
	}
	switch _, exact := querySpace(q); {
	case q.Kind.SpansNodes():
		s, err = l.cache.get(m, work, q)
		s.Answer = r.Part.Of(q.Kind, s.Answer)
	case !exact || r.blocks():
		s, err = l.flights.do(m, work, q, needed)
	default:
		s, err = readAnswer(m, work, q)
	}
	if err == nil && m.Access() != before { // the answer may be newer than the permissions
		err, caller.View, all = r.authorize(m, who), m.PolicyView(), false
	}
	if bytes := s.Bytes(); err == nil && bytes > turns.Small { // copying and encoding cost as much as reading
		err = work.Spend(int(bytes))
	}
	if err != nil {
		return datedAnswer{}, err
	}
	if s.shared && !(all && r.Shared) {
		s = s.clone()
	}
	if !all {
		caller.filter(r.Query, &s)
		s.restricted = restriction{applies: true, view: caller.View}
	}
	if r.Part.Address.IsValid() { // the caller must not learn which addresses hidden nodes have
		s.hidden, s.filtered = policy.NoSpace, false
	}
	return s, nil
}

// querySpace returns the space that an answer depends on and reports whether the answer depends on
// a single key. The result is consistent with catalog.Watched, but no keys are built.
func querySpace(q catalog.Query) (space mvcc.SpaceID, exact bool) {
	switch q.Kind {
	case catalog.QueryPair:
		return mvcc.SpaceConsulKV, q.Name != ""
	case catalog.QueryPairs, catalog.QueryKeys:
		return mvcc.SpaceConsulKV, false
	case catalog.QueryLocks:
		return mvcc.SpaceCatalog, false
	}
	return mvcc.SpaceCatalog, true
}

func readAnswer(m *state.Machine, work *turns.Work, q catalog.Query) (s datedAnswer, err error) {
	id, exact := querySpace(q)
	s.exact = exact
	kv, cat := m.Space(mvcc.SpaceConsulKV), m.Space(mvcc.SpaceCatalog)
	// The catalog is read at a fixed revision, so a snapshot is needed only if that revision is
	// compacted during the read.
	s.Answer, err = catalog.Read(storage.Metered(m.Engine(), work), kv, cat, q)
	if errors.Is(err, mvcc.ErrCompacted) {
		snapshot := m.Engine().NewSnapshot()
		s.Answer, err = catalog.Read(storage.Metered(snapshot, work), kv, cat, q)
		if cerr := snapshot.Close(); err == nil {
			err = cerr
		}
	}
	// Load the compact revision after the read, so that it covers every compaction that may have
	// affected the answer.
	s.compacted = uint64(max(m.Space(id).CompactRevision(), 0))
	return s, err
}

// answerOf adds this member's information about the leader to an answer.
func (l *Lookups) answerOf(s datedAnswer, r *LookupRequest) Answer {
	f := Answer{Answer: s.Answer, Hidden: s.hidden, Filtered: s.filtered, cached: s.cached, restricted: s.restricted}
	f.Index = s.indexAfter(r.MinIndex)
	f.KnownLeader, f.LastContact = l.leaderContact(r.Serializable)
	return f
}

// leaderContact reports whether this member knows a leader, and how stale a read may be.
func (b *base) leaderContact(serializable bool) (known bool, since time.Duration) {
	if !serializable {
		return true, 0
	}
	raft := b.lastStatus.Load()
	if raft.Leader != b.member {
		heard := raft.LeaderContact
		if heard.IsZero() {
			heard = b.began
		}
		since = max(b.clock().Sub(heard), 0)
	}
	return raft.Leader != 0, since
}

// await blocks until the answer is newer than r.MinIndex or r.Wait elapses.
func (l *Lookups) await(ctx context.Context, who policy.Principal, r *LookupRequest) (Answer, error) {
	w, err := l.enter(r)
	if err != nil {
		return Answer{}, err
	}
	defer l.leave(w)
	var lost, tick <-chan struct{}
	if !r.Serializable {
		lost = l.LeaderLost()
	}
	// From here on, every newly published change wakes this lookup, so no change is missed between
	// reading and waiting.
	for {
		rechecked, installs := l.rechecked(), l.installs.Load()
		if err := l.reauthorize(ctx, who, r); err != nil { // a revocation or Close may have closed the previous channel
			return Answer{}, err
		}
		unchanged, err := l.unchanged(who, r, w)
		if err != nil {
			return Answer{}, err
		}
		if over := !l.clock().Before(w.deadline.at); over || !unchanged || r.namesOnly() { // the cache must hold the names to tell what changes
			s, err := l.readAuthorized(ctx, who, r)
			if err != nil {
				return Answer{}, err
			}
			if over || s.newer(r.MinIndex) && !(r.namesOnly() && s.sameServices(r.MinIndex)) {
				return l.answerOf(s, r), nil
			}
		}
		turns.From(ctx).End()
		for woken := false; !woken && installs == l.installs.Load(); {
			select {
			case <-w.changes.Woken():
				woken = true
				continue
			case <-rechecked:
				rechecked = l.rechecked()
			case <-lost:
				if s := l.replog.Status(); !reachesLeader(&s) {
					return Answer{}, ErrNoLeader
				}
				lost, tick = nil, l.leadership.next() // Tick has not observed the new leader yet
			case <-tick:
				lost, tick = l.LeaderLost(), nil
			case <-ctx.Done():
				return Answer{}, ctx.Err()
			}
			if err := l.reauthorize(ctx, who, r); err != nil {
				return Answer{}, err
			}
		}
	}
}

// unchanged reports whether an answer that depends on a single key is known to be unchanged since
// r.MinIndex. It reads one key instead of the whole answer, which makes repeated queries for rarely
// changing data cheap.
func (l *Lookups) unchanged(who policy.Principal, r *LookupRequest, w *waitingLookup) (unchanged bool, err error) {
	id, exact := querySpace(r.Query)
	err = l.read(who, func(m *state.Machine, who policy.Principal) error {
		unchanged = false
		if err := r.authorize(m, who); err != nil || !exact {
			return err
		}
		space := m.Space(id)
		revision, err := space.LastModified(m.Engine(), w.spans[0])
		s := datedAnswer{exact: true, compacted: uint64(max(space.CompactRevision(), 0))}
		s.Index = uint64(max(revision, 1))
		unchanged = !s.newer(r.MinIndex)
		return err
	})
	return unchanged && err == nil, err
}

// reauthorize checks that who may still read the answer.
func (l *Lookups) reauthorize(ctx context.Context, who policy.Principal, r *LookupRequest) error {
	if err := l.checkRunning(ctx); err != nil {
		return err
	}
	if err := l.resolve(ctx, &who); err != nil {
		return err
	}
	return l.read(who, func(m *state.Machine, who policy.Principal) error {
		if err := checkCertificate(m, who); err != nil {
			return err
		}
		return r.authorize(m, who)
	})
}
