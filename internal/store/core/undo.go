package core

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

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
)

var (
	errFutureTime = fault.New(fault.OutOfRange, "the time is in the future")
	errUndoWrite  = fault.New(fault.Invalid, "invalid list of changes").
			WithHint("send at most %d changes, for keys that have the prefix and are in ascending order", admintypes.MaxUndoChanges)
	errUndoConflict = errors.New("core: a key has changed")
)

// Undo reads earlier versions of the keys in SpaceEtcd and SpaceConsulKV, and writes them again. It
// has no permissions of its own: it writes with ordinary transactions of its caller.
type Undo struct{ c *Core }

// UndoOf returns the Undo of c.
func UndoOf(c *Core) Undo { return Undo{c} }

// read runs f on a state that has every acknowledged write, if who may read all keys with the prefix.
func (u Undo) read(ctx context.Context, who policy.Principal, space mvcc.SpaceID, prefix []byte, f func(*state.Machine, policy.Principal, storage.Reader) error) error {
	if err := u.c.checkRead(ctx, false); err != nil {
		return err
	}
	err := u.c.resolveRead(ctx, &who, false)
	if err == nil {
		err = scan(u.c.base, ctx, who, func(m *state.Machine, who policy.Principal, work *turns.Work) error {
			if err := m.AuthorizePrefix(who, space, string(prefix)); err != nil {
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

// Locate finds a time or a revision in the history of a space.
func (u Undo) Locate(ctx context.Context, who policy.Principal, space mvcc.SpaceID, t admintypes.UndoTarget) (p admintypes.UndoPoint, err error) {
	err = u.read(ctx, who, space, t.Prefix, func(m *state.Machine, _ policy.Principal, _ storage.Reader) (err error) {
		p = admintypes.UndoPoint{Cluster: admintypes.HexID(m.ClusterID()), Keyspace: space.Name(), Revision: t.Revision, Current: m.Space(space).Revision()}
		switch now := u.c.clock(); {
		case t.Revision > p.Current:
			return mvcc.ErrFutureRevision.WithHint("the keyspace %s is at revision %d", p.Keyspace, p.Current)
		case t.Time.After(now.Add(time.Second)):
			return errFutureTime.WithHint("the member's time is %s", now.UTC().Format(time.RFC3339))
		case t.Revision <= 0:
			p.Revision, p.Time, err = revisionAt(m, space, t.Time)
			p.Current = max(p.Current, p.Revision)
		}
		if p.Revision < max(1, m.Space(space).CompactRevision()) {
			p.Revision, p.Time = 0, time.Time{}
		}
		return err
	})
	return p, err
}

func revisionAt(m *state.Machine, space mvcc.SpaceID, t time.Time) (int64, time.Time, error) {
	s, err := m.NewSnapshot()
	if err != nil {
		return 0, time.Time{}, err
	}
	revision, known, err := s.RevisionAt(space, t.UnixMilli())
	return revision, time.UnixMilli(known).UTC(), errors.Join(err, s.Close())
}

// Read returns a page of the keys with a prefix.
func (u Undo) Read(ctx context.Context, who policy.Principal, space mvcc.SpaceID, q admintypes.UndoRead) (page admintypes.UndoPage, err error) {
	err = u.read(ctx, who, space, q.Prefix, func(m *state.Machine, _ policy.Principal, from storage.Reader) (err error) {
		page, err = ReadUndoPage(m, from, space, q)
		return err
	})
	if err == nil { // the caller chooses After, so every page is audited
		u.c.noteRead(who, space, state.PrefixSpan(string(q.Prefix)))
	}
	return page, err
}

// ReadUndoPage is Undo.Read without a permission check, for a state that was loaded from a backup.
func ReadUndoPage(m *state.Machine, from storage.Reader, space mvcc.SpaceID, q admintypes.UndoRead) (out admintypes.UndoPage, err error) {
	span := state.PrefixSpan(string(q.Prefix))
	if bytes.Compare(q.After, span.Start) >= 0 {
		span = spanAfter(span, q.After)
	}
	query := mvcc.Query{Span: span, Revision: q.Revision, Limit: undoPageKeys, MaxBytes: undoPageBytes, NoCount: true}
	page, err := m.Space(space).Read(from, query)
	if err != nil {
		return out, err
	}
	if e := m.Encryption(); e != nil && space == mvcc.SpaceEtcd {
		if err := decryptPage(e, &page); err != nil {
			return out, admintypes.ErrUndoEncrypted.WithHint("%s", fault.From(err).Hint)
		}
	}
	out = admintypes.UndoPage{Keys: make([]admintypes.UndoKey, len(page.KVs)), More: page.More}
	for i, kv := range page.KVs {
		key := admintypes.UndoKey{Key: kv.Key, Value: kv.Value, Modified: kv.ModRevision, Leased: kv.Lease != 0}
		if space == mvcc.SpaceConsulKV {
			pair, err := catalog.StoredPair(&kv)
			if err != nil {
				return admintypes.UndoPage{}, err
			}
			key.Value, key.Flags, key.Leased = pair.Value, pair.Flags, pair.Session != ""
		}
		out.Keys[i] = key
	}
	return out, nil
}

// Write applies each change whose key no other write has changed. After an error, some of the changes
// may have been applied.
func (u Undo) Write(ctx context.Context, who policy.Principal, space mvcc.SpaceID, w admintypes.UndoWrite) (r admintypes.UndoResult, err error) {
	var previous []byte
	for i, c := range w.Changes {
		if i == admintypes.MaxUndoChanges || !bytes.HasPrefix(c.Key, w.Prefix) || bytes.Compare(c.Key, previous) <= 0 {
			return r, errUndoWrite
		}
		previous = c.Key
	}
	// A comparison in a transaction cannot see that a key was created and deleted again.
	var unchanged []admintypes.UndoChange
	err = u.read(ctx, who, space, w.Prefix, func(m *state.Machine, _ policy.Principal, from storage.Reader) error {
		unchanged = nil
		for _, c := range w.Changes {
			last, err := m.Space(space).LastModified(from, storage.KeySpan(c.Key))
			if err != nil {
				return err
			}
			if last <= w.Since {
				unchanged = append(unchanged, c)
			}
		}
		return nil
	})
	if err != nil {
		return r, err
	}
	r.Conflicts = int64(len(w.Changes) - len(unchanged))
	for changes := range slices.Chunk(unchanged, max(1, min(u.c.limits.TxnOps, admintypes.MaxUndoChanges))) {
		if err := u.apply(ctx, who, space, changes, &r); err != nil {
			return r, err
		}
	}
	return r, nil
}

// apply writes changes in one transaction. If a key has changed or the transaction is too large, apply
// divides the changes, so that only the key at fault is skipped.
func (u Undo) apply(ctx context.Context, who policy.Principal, space mvcc.SpaceID, changes []admintypes.UndoChange, r *admintypes.UndoResult) error {
	commit := u.commitEtcd
	if space == mvcc.SpaceConsulKV {
		commit = u.commitConsul
	}
	switch err := commit(ctx, who, changes); {
	case err == nil:
		countApplied(changes, r)
	case !errors.Is(err, errUndoConflict) && !errors.Is(err, ErrTooLarge):
		return err
	case len(changes) > 1:
		half := len(changes) / 2
		if err := u.apply(ctx, who, space, changes[:half], r); err != nil {
			return err
		}
		return u.apply(ctx, who, space, changes[half:], r)
	case errors.Is(err, ErrTooLarge):
		r.TooLarge++
	default:
		r.Conflicts++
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

func (u Undo) commitEtcd(ctx context.Context, who policy.Principal, changes []admintypes.UndoChange) error {
	t := &state.Txn{Space: mvcc.SpaceEtcd}
	for _, c := range changes {
		span := storage.KeySpan(c.Key)
		op := state.Op{Put: &state.Put{Space: t.Space, Key: c.Key, Value: c.Value}}
		if c.Delete {
			op = state.Op{Delete: &state.Delete{Space: t.Space, Span: span}}
		}
		t.Compare = append(t.Compare, state.Compare{Span: span, Target: state.CompareMod, Number: c.Modified})
		t.Success = append(t.Success, op)
	}
	if put := t.Success[0].Put; len(changes) == 1 && put != nil {
		ctx = context.WithValue(ctx, guardKey{}, int64(state.Size(t)-state.Size(put)))
	}
	if err := u.checkRoom(state.Cost(t)); err != nil {
		return err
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
	if quota := u.c.limits.QuotaBytes; quota >= 0 && cost > 0 && u.c.quota.counted(g.machine)+cost > quota-quota/20 {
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
