package core

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	undoPageKeys, undoPageBytes = 4096, 1 << 20

	maxConsulValue = 512 << 10 // as in Consul's API
	maxGuardBytes  = 64 << 10  // see guardAllowance

	// undoWriters is the number of transactions that a request has in flight, so that they share log
	// entries and syncs.
	undoWriters = 256
)

var (
	errUndoKey   = fault.New(fault.Invalid, "the key is empty").WithHint("send the key as the prefix, or omit exact")
	errUndoWrite = fault.New(fault.Invalid, "invalid list of changes").
			WithHint("send at most %d changes, for keys that have the prefix and are in ascending order", admintypes.MaxUndoChanges)
	errUndoConflict = errors.New("core: a key has changed")
)

// Undo reads earlier versions of the keys in SpaceEtcd and SpaceConsulKV, and writes them again. It
// has no permissions of its own: it writes with ordinary transactions of its caller.
type Undo struct{ c *Core }

// UndoOf returns the Undo of c.
func UndoOf(c *Core) Undo { return Undo{c} }

// scopeSpan returns the keys that a scope selects.
func scopeSpan(scope admintypes.UndoScope) storage.Span {
	if scope.Exact {
		return storage.KeySpan(scope.Prefix)
	}
	return state.PrefixSpan(string(scope.Prefix))
}

// authorizeScope returns a fault unless who may read the history of all keys in a scope.
func authorizeScope(m *state.Machine, who policy.Principal, space mvcc.SpaceID, scope admintypes.UndoScope) error {
	if !scope.Exact {
		return m.AuthorizePrefix(who, space, string(scope.Prefix))
	}
	if space != mvcc.SpaceConsulKV {
		return m.AuthorizeRead(who, space, scopeSpan(scope))
	}

	// Consul shows no earlier values, so key:read must not suffice for one entry either.
	key := policy.Resource{Space: policy.Key, Name: string(scope.Prefix)}
	if err := m.AuthorizeResource(who, policy.Read, key); err != nil || who.ACL() == policy.ACLOff {
		return err
	}
	return m.AuthorizeResource(who, policy.List, key)
}

// read runs f on a state that has every acknowledged write, if who may read all keys in the scope.
func (u Undo) read(ctx context.Context, who policy.Principal, space mvcc.SpaceID, scope admintypes.UndoScope, f func(*state.Machine, policy.Principal, storage.Reader) error) error {
	if scope.Exact && len(scope.Prefix) == 0 {
		return errUndoKey
	}
	if err := u.c.checkRead(ctx, false); err != nil {
		return err
	}
	err := u.c.resolveRead(ctx, &who, false)
	if err == nil {
		err = scan(u.c.base, ctx, who, func(m *state.Machine, who policy.Principal, work *turns.Work) error {
			if err := authorizeScope(m, who, space, scope); err != nil {
				return err
			}
			return f(m, who, storage.Metered(m.Engine(), work))
		})
	}
	if err != nil {
		u.c.refusedSlowly(ctx, who, "undo", err)
	}
	return err
}

// Read returns a page of the keys with a prefix.
func (u Undo) Read(ctx context.Context, who policy.Principal, space mvcc.SpaceID, q admintypes.UndoRead) (page admintypes.UndoPage, err error) {
	err = u.read(ctx, who, space, q.UndoScope, func(m *state.Machine, _ policy.Principal, from storage.Reader) (err error) {
		page, err = ReadUndoPage(m, from, space, q)
		return err
	})
	if err == nil && len(q.After) == 0 {
		page.Quotas = u.quotasWithin(space, q.UndoScope)
	}
	if err == nil { // the caller chooses After, so every page is audited
		u.c.noteRead(who, space, scopeSpan(q.UndoScope))
	}
	return page, err
}

// ReadUndoPage is Undo.Read without a permission check, for a state that was loaded from a backup.
func ReadUndoPage(m *state.Machine, from storage.Reader, space mvcc.SpaceID, q admintypes.UndoRead) (out admintypes.UndoPage, err error) {
	span := scopeSpan(q.UndoScope)
	if bytes.Compare(q.After, span.Start) >= 0 {
		span = spanAfter(span, q.After)
	}
	if q.Deleted {
		if q.Revision != 0 {
			return out, errDeletedRevision
		}
		return readDeletedPage(m, from, space, span)
	}

	query := mvcc.Query{Span: span, Revision: q.Revision, Limit: undoPageKeys, MaxBytes: undoPageBytes, NoCount: true}
	page, err := m.Space(space).Read(from, query)
	if err != nil {
		return out, err
	}
	return undoPageOf(m, space, page)
}

// undoPageOf decrypts and decodes stored versions.
func undoPageOf(m *state.Machine, space mvcc.SpaceID, page mvcc.Page) (out admintypes.UndoPage, err error) {
	if e := m.Encryption(); e != nil && space == mvcc.SpaceEtcd {
		if err := decryptPage(e, &page); err != nil {
			return out, admintypes.ErrUndoEncrypted.WithHint("%s", fault.From(err).Hint)
		}
	}
	out = admintypes.UndoPage{Keys: make([]admintypes.UndoKey, len(page.KVs)), More: page.More}
	for i, kv := range page.KVs {
		if out.Keys[i], err = undoKeyOf(space, &kv); err != nil {
			return admintypes.UndoPage{}, err
		}
	}
	return out, nil
}

func undoKeyOf(space mvcc.SpaceID, kv *mvcc.KV) (admintypes.UndoKey, error) {
	if space != mvcc.SpaceConsulKV {
		return admintypes.UndoKey{Key: kv.Key, Value: kv.Value, Modified: kv.ModRevision, Leased: kv.Lease != 0}, nil
	}
	pair, err := catalog.StoredPair(kv)
	return admintypes.UndoKey{Key: kv.Key, Value: pair.Value, Flags: pair.Flags, Modified: kv.ModRevision, Leased: pair.Session != ""}, err
}

// Write applies each change whose key no other write has changed. After an error, some of the changes
// may have been applied.
func (u Undo) Write(ctx context.Context, who policy.Principal, space mvcc.SpaceID, w admintypes.UndoWrite) (r admintypes.UndoResult, err error) {
	var previous []byte
	for i, c := range w.Changes {
		inScope := bytes.HasPrefix(c.Key, w.Prefix) && (!w.Exact || len(c.Key) == len(w.Prefix))
		if i == admintypes.MaxUndoChanges || !inScope || bytes.Compare(c.Key, previous) <= 0 {
			return r, errUndoWrite
		}
		previous = c.Key
	}
	if !validPlan(w.Plan) {
		return r, errUndoPlan
	}

	// A comparison in a transaction cannot see that a key was created and deleted again.
	var unchanged []admintypes.UndoChange
	err = u.read(ctx, who, space, w.UndoScope, func(m *state.Machine, who policy.Principal, from storage.Reader) error {
		unchanged = nil
		for _, c := range w.Changes {
			last, err := m.Space(space).LastModified(from, storage.KeySpan(c.Key))
			if err != nil {
				return err
			}
			if last > w.Since {
				continue
			}
			if space == mvcc.SpaceEtcd { // One refusal is audited, instead of one for each transaction.
				if err := m.Authorize(who, undoTxn(c)); err != nil {
					return err
				}
			}
			unchanged = append(unchanged, c)
		}
		return nil
	})
	if err != nil {
		return r, err
	}
	r.Conflicts = int64(len(w.Changes) - len(unchanged))

	plan := w.Plan
	if len(plan) == 0 && w.Revision <= 0 { // A command of 1.0.0-rc.3 announces neither.
		plan = planOf(unchanged)
	}
	if err := u.checkPlan(ctx, who, space, plan, w.Revision); err != nil {
		return r, err
	}

	ctx = keepHistory(ctx, w.Revision)
	if space == mvcc.SpaceEtcd {
		err = u.writeEtcd(ctx, who, unchanged, &r)
		return r, err
	}
	for changes := range slices.Chunk(unchanged, max(1, min(u.c.limits.TxnOps, admintypes.MaxUndoChanges))) {
		if err := u.writeConsul(ctx, who, changes, &r); err != nil {
			return r, err
		}
	}
	return r, nil
}

// writeEtcd writes each change in its own transaction, and so at its own revision. A watch resumes
// after the revision of its last event, so a client of kube-apiserver would miss the other keys of a
// shared revision.
func (u Undo) writeEtcd(ctx context.Context, who policy.Principal, changes []admintypes.UndoChange, r *admintypes.UndoResult) error {
	// The store's size omits the transactions in flight, so the room is checked for all at once.
	var cost int64
	for _, c := range changes {
		cost += state.Cost(undoTxn(c))
	}
	if err := u.checkRoom(cost); err != nil {
		return err
	}

	// The work of a request belongs to one goroutine, and the writers need no turn.
	turns.From(ctx).Yield()
	ctx = turns.With(ctx, nil)

	var (
		writers sync.WaitGroup
		mu      sync.Mutex // guards r, refused and failure
		refused []admintypes.UndoChange
		failure error
	)
	slots := make(chan struct{}, undoWriters)
	for i, c := range changes {
		slots <- struct{}{}
		mu.Lock()
		failed := failure != nil
		mu.Unlock()
		if failed {
			break
		}

		writers.Go(func() {
			defer func() { <-slots }()
			err := u.commitEtcd(ctx, who, c)

			mu.Lock()
			defer mu.Unlock()
			if errors.Is(err, state.ErrNoSpace) {
				refused = append(refused, c)
				return
			}
			failure = cmp.Or(failure, countOutcome(changes[i:i+1], err, r))
		})
	}
	writers.Wait()
	if failure != nil {
		return failure
	}

	// A write counts twice toward the quota of a prefix from its apply until its writer has woken up. A
	// change that fits can therefore be refused while others are in flight.
	for i, c := range refused {
		if err := countOutcome(refused[i:i+1], u.commitEtcd(ctx, who, c), r); err != nil {
			return err
		}
	}
	return nil
}

// writeConsul writes changes in one transaction. If an entry has changed or the transaction is too
// large, it divides the changes, so that only the entry at fault is skipped.
func (u Undo) writeConsul(ctx context.Context, who policy.Principal, changes []admintypes.UndoChange, r *admintypes.UndoResult) error {
	err := u.commitConsul(ctx, who, changes)
	divisible := errors.Is(err, errUndoConflict) || errors.Is(err, ErrTooLarge)
	if !divisible || len(changes) == 1 {
		return countOutcome(changes, err, r)
	}

	half := len(changes) / 2
	if err := u.writeConsul(ctx, who, changes[:half], r); err != nil {
		return err
	}
	return u.writeConsul(ctx, who, changes[half:], r)
}

// countOutcome adds the outcome of a transaction to r. It returns err if that must end the undo.
func countOutcome(changes []admintypes.UndoChange, err error, r *admintypes.UndoResult) error {
	switch {
	case err == nil:
		countApplied(changes, r)
	case errors.Is(err, errUndoConflict):
		r.Conflicts += int64(len(changes))
	case errors.Is(err, ErrTooLarge):
		r.TooLarge += int64(len(changes))
	default:
		return err
	}
	return nil
}

func countApplied(changes []admintypes.UndoChange, r *admintypes.UndoResult) {
	for _, c := range changes {
		switch {
		case c.Delete:
			r.Deleted++
		case c.Modified == 0:
			r.Restored++
		default:
			r.Reverted++
		}
	}
}

// undoTxn returns the transaction that makes a change to an etcd key.
func undoTxn(c admintypes.UndoChange) *state.Txn {
	span := storage.KeySpan(c.Key)
	op := state.Op{Put: &state.Put{Space: mvcc.SpaceEtcd, Key: c.Key, Value: c.Value}}
	if c.Delete {
		op = state.Op{Delete: &state.Delete{Space: mvcc.SpaceEtcd, Span: span}}
	}
	return &state.Txn{
		Space:   mvcc.SpaceEtcd,
		Compare: []state.Compare{{Span: span, Target: state.CompareMod, Number: c.Modified}},
		Success: []state.Op{op},
	}
}

func (u Undo) commitEtcd(ctx context.Context, who policy.Principal, c admintypes.UndoChange) error {
	t := undoTxn(c)
	if put := t.Success[0].Put; put != nil {
		ctx = context.WithValue(ctx, guardKey{}, int64(state.Size(t)-state.Size(put)))
	}

	result, err := u.c.Txn(ctx, who, t, false)
	if err == nil && !result.Succeeded {
		return errUndoConflict
	}
	return err
}

// checkRoom keeps an undo from filling the store, which would stop the writes of all applications.
func (u Undo) checkRoom(cost int64) error {
	g := u.c.acquire()
	defer g.release()
	if quota := u.c.limits.QuotaBytes; quota >= 0 && cost > 0 && u.c.quota.counted(g.machine)+cost > quota-quota/undoSpareShare {
		return state.ErrNoSpace.WithHint("an undo leaves 5%% of the store's quota to other applications; raise limits.quota-bytes")
	}
	return nil
}

type guardKey struct{}

// guardAllowance returns the bytes by which a request may exceed the size limit. A value that fitted in
// a put must also fit when an undo adds a comparison.
func guardAllowance(ctx context.Context) int64 {
	size, _ := ctx.Value(guardKey{}).(int64)
	return min(size, maxGuardBytes)
}

func (u Undo) commitConsul(ctx context.Context, who policy.Principal, changes []admintypes.UndoChange) error {
	ops := make([]catalog.Op, len(changes))
	for i, c := range changes {
		if len(c.Value) > maxConsulValue {
			return ErrTooLarge
		}
		ops[i] = catalog.Op{Verb: catalog.KVCAS, Pair: &catalog.Pair{Key: string(c.Key), Value: c.Value, Flags: c.Flags, ModifyIndex: uint64(c.Modified)}}
		if c.Delete {
			ops[i].Verb = catalog.KVDeleteCAS
		}
	}
	out, err := u.c.Discover(ctx, who, ops)
	switch {
	case err != nil || len(out.Failures) == 0:
		return err
	case out.Failures[0].Kind == catalog.Mismatch:
		return errUndoConflict
	}
	return fault.New(fault.Invalid, "a change was refused").WithHint("%s", out.Failures[0].What)
}
