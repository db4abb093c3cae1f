package core

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// The history knows the revision only at some times. For any other time, it knows a range of revisions.
// The first revision of that range stands for the time only if every other revision in it would give
// the undo the same writes.

var errFutureTime = fault.New(fault.OutOfRange, "the time is in the future")

// Locate finds a time or a revision in the history of a space. For a time, it returns a revision only if
// an undo of the target's keys from that revision writes what they held at that time.
func (u Undo) Locate(ctx context.Context, who policy.Principal, space mvcc.SpaceID, t admintypes.UndoTarget) (p admintypes.UndoPoint, err error) {
	err = u.read(ctx, who, space, t.UndoScope, func(m *state.Machine, _ policy.Principal, from storage.Reader) error {
		p = admintypes.UndoPoint{Cluster: admintypes.HexID(m.ClusterID()), Keyspace: space.Name(), Current: m.Space(space).Revision()}
		switch now := u.c.clock(); {
		case t.Revision > p.Current:
			return mvcc.ErrFutureRevision.WithHint("the keyspace %s is at revision %d", p.Keyspace, p.Current)
		case t.Time.After(now.Add(time.Second)):
			return errFutureTime.WithHint("the member's time is %s", now.UTC().Format(time.RFC3339))
		case t.Revision <= 0:
			return locateTime(m, from, space, t, &p)
		case t.Revision >= m.Space(space).CompactRevision():
			p.Revision = t.Revision
		}
		return nil
	})
	return p, err
}

// locateTime completes p for a target that is a time.
func locateTime(m *state.Machine, from storage.Reader, space mvcc.SpaceID, t admintypes.UndoTarget, p *admintypes.UndoPoint) error {
	before, after, err := revisionsAround(m, space, t.Time)
	if err != nil {
		return err
	}
	p.Current = max(p.Current, after.Revision)
	if before.Revision < max(1, m.Space(space).CompactRevision()) {
		return nil
	}

	h := keyHistory{id: space, space: m.Space(space), from: from, current: p.Current, actions: *cmp.Or(t.Actions, &admintypes.UndoActions{})}
	affected, err := h.affectsUndo(scopeSpan(t.UndoScope), before.Revision+1, after.Revision)
	switch {
	case errors.Is(err, mvcc.ErrCompacted), errors.Is(err, mvcc.ErrFutureRevision):
		// The history has been compacted meanwhile, or the snapshot was ahead of what can be read.
	case err != nil:
		return err
	case affected:
		p.Between = &admintypes.UndoInterval{Before: undoMoment(before), After: undoMoment(after)}
	default:
		p.Revision = before.Revision
		p.Time = undoMoment(before).Time
	}
	return nil
}

func revisionsAround(m *state.Machine, space mvcc.SpaceID, t time.Time) (before, after state.Moment, err error) {
	snapshot, err := m.NewSnapshot()
	if err != nil {
		return before, after, err
	}
	before, after, err = snapshot.RevisionsAround(space, t.UnixMilli())
	return before, after, errors.Join(err, snapshot.Close())
}

// revisionAt rounds down: it returns the latest known revision before a time, or 0, and when the space
// had that revision.
func revisionAt(m *state.Machine, space mvcc.SpaceID, t time.Time) (int64, time.Time, error) {
	before, _, err := revisionsAround(m, space, t)
	return before.Revision, undoMoment(before).Time, err
}

func undoMoment(m state.Moment) admintypes.UndoMoment {
	if m.Time == 0 {
		return admintypes.UndoMoment{Revision: m.Revision}
	}
	return admintypes.UndoMoment{Revision: m.Revision, Time: time.UnixMilli(m.Time).UTC()}
}

// keyHistory reads the versions of keys for an undo with the given actions.
type keyHistory struct {
	id      mvcc.SpaceID
	space   *mvcc.Space
	from    storage.Reader
	current int64
	actions admintypes.UndoActions
}

// affectsUndo reports whether an undo depends on any change in a span at the revisions first to last.
func (h keyHistory) affectsUndo(span storage.Span, first, last int64) (bool, error) {
	for first <= last {
		revisions, next, err := h.space.Events(h.from, span, first, last, undoPageKeys, undoPageBytes)
		if err != nil {
			return false, err
		}
		if next <= first {
			return false, mvcc.ErrFutureRevision
		}

		for _, r := range revisions {
			for _, e := range r.Events {
				if affects, err := h.changeAffectsUndo(e.KV.Key, r.Revision); affects || err != nil {
					return affects, err
				}
			}
		}
		first = next
	}
	return false, nil
}

// changeAffectsUndo reports whether an undo to just before the change of a key at a revision differs
// from an undo to just after that change.
func (h keyHistory) changeAffectsUndo(key []byte, revision int64) (bool, error) {
	now, err := h.version(key, h.current)
	if err != nil {
		return false, err
	}
	if now != nil && (now.Leased || h.actions == admintypes.UndoActions{}) {
		return false, nil // The undo keeps the key, whatever it held.
	}

	before, err := h.version(key, revision-1)
	if err != nil {
		return false, err
	}
	after, err := h.version(key, revision)
	if err != nil {
		return false, err
	}
	return !sameContent(h.result(before, now), h.result(after, now)), nil
}

// result returns the version that an undo leaves of a key. A version is nil if the key does not exist.
func (h keyHistory) result(then, now *admintypes.UndoKey) *admintypes.UndoKey {
	switch {
	case then != nil && then.Leased:
		return now
	case then != nil && now != nil && !h.actions.RevertChanged:
		return now
	case then == nil && !h.actions.DeleteCreated:
		return now
	}
	return then
}

// version returns a key at a revision, or nil. It does not decrypt the value, so equal values can differ.
func (h keyHistory) version(key []byte, revision int64) (*admintypes.UndoKey, error) {
	page, err := h.space.Read(h.from, mvcc.Query{Span: storage.KeySpan(key), Revision: revision, NoCount: true})
	if err != nil || len(page.KVs) == 0 {
		return nil, err
	}
	version, err := undoKeyOf(h.id, &page.KVs[0])
	return &version, err
}

func sameContent(a, b *admintypes.UndoKey) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Flags == b.Flags && bytes.Equal(a.Value, b.Value)
}
