package core

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// A running undo holds the oldest revision that it reads. The holds are replicated, because any member
// may compact, and the leader may change. A hold ends unless its client renews it.

const (
	maxUndos  = 256
	maxHoldID = 64
)

var errHoldID = fault.New(fault.Invalid, "invalid ID of an undo").WithHint("send an ID of at most %d bytes", maxHoldID)

// historyHold is an element of the JSON array in state.HoldsKey.
type historyHold struct {
	ID       string       `json:"id"`
	Space    mvcc.SpaceID `json:"space"`
	Revision int64        `json:"revision"`
	Renewed  int64        `json:"renewed"` // Unix milliseconds
	Stopped  bool         `json:"stopped,omitempty"`
}

func (h historyHold) ttl() time.Duration {
	if h.Stopped {
		return admintypes.StoppedUndoTTL
	}
	return admintypes.UndoHoldTTL
}

// scopedHoldID returns the stored ID of a hold. It depends on the scope, so that a caller cannot end a
// hold for keys that it may not write.
func scopedHoldID(space mvcc.SpaceID, h admintypes.UndoHold) string {
	digest := sha256.Sum256(fmt.Appendf(nil, "%d %t %q %q", space, h.Exact, h.Prefix, h.ID))
	return hex.EncodeToString(digest[:16])
}

// readHolds returns the holds that are in force, and the revision of their row, or 0 if there is none.
func readHolds(m *state.Machine, now time.Time) (holds []historyHold, revision int64, err error) {
	query := mvcc.Query{Span: storage.KeySpan([]byte(state.HoldsKey)), NoCount: true}
	page, err := m.Space(mvcc.SpaceSystem).Read(m.Engine(), query)
	if err != nil || len(page.KVs) == 0 {
		return nil, 0, err
	}
	if err := json.Unmarshal(page.KVs[0].Value, &holds); err != nil {
		return nil, 0, fmt.Errorf("core: decode key %s in the system space: %w", state.HoldsKey, err)
	}

	holds = slices.DeleteFunc(holds, func(h historyHold) bool {
		// A renewal by a clock that was far ahead must not last until that time.
		expired := now.Sub(time.UnixMilli(h.Renewed)).Abs() >= h.ttl()
		return expired || h.Revision < m.Space(h.Space).CompactRevision()
	})
	return holds, page.KVs[0].ModRevision, nil
}

// widestCompaction returns the automatic compaction of a space that discards all history which no undo
// holds. The caller may lower its revision.
func widestCompaction(m *state.Machine, space mvcc.SpaceID, now time.Time) (*state.Compact, error) {
	compaction := &state.Compact{Space: space, Revision: m.Space(space).Revision()}
	if space != mvcc.SpaceEtcd && space != mvcc.SpaceConsulKV {
		return compaction, nil
	}

	holds, row, err := readHolds(m, now)
	if err != nil {
		return nil, err
	}
	for _, h := range holds {
		if h.Space == space {
			compaction.Revision = min(compaction.Revision, h.Revision)
		}
	}
	if m.FeatureLevel() >= state.GuardedCompactLevel {
		compaction.Guarded, compaction.Holds = true, row
	}
	return compaction, nil
}

type keptRevisionKey struct{}

// keepHistory returns a context whose writes cause no compaction that discards a revision. Unlike a
// hold, it does not restrict the writes of others, so it needs no permission.
func keepHistory(ctx context.Context, revision int64) context.Context {
	return context.WithValue(ctx, keptRevisionKey{}, max(revision, 0))
}

// keptRevision returns the highest revision at which a write with ctx may compact.
func keptRevision(ctx context.Context) int64 {
	if revision, ok := ctx.Value(keptRevisionKey{}).(int64); ok {
		return revision
	}
	return math.MaxInt64
}

// Hold starts, renews or ends a hold. It returns mvcc.ErrCompacted if the revision is already lost.
//
// Held history can fill the store, so a caller that may only read the prefix holds nothing.
func (u Undo) Hold(ctx context.Context, who policy.Principal, space mvcc.SpaceID, h admintypes.UndoHold) (result admintypes.UndoHeld, err error) {
	var writes bool
	err = u.read(ctx, who, space, h.UndoScope, func(m *state.Machine, who policy.Principal, _ storage.Reader) error {
		writes = mayWriteScope(m, who, space, h.UndoScope)
		return nil
	})
	switch {
	case err != nil || !writes:
		return result, err
	case h.ID == "" || len(h.ID) > maxHoldID:
		return result, errHoldID
	}

	hold := historyHold{ID: scopedHoldID(space, h), Space: space, Revision: h.Revision, Stopped: h.Stopped}
	for stored := false; !stored; {
		stored, err = u.storeHold(ctx, hold)
		if err != nil {
			return result, err
		}
	}
	if h.Revision <= 0 {
		return result, nil
	}

	// Every compaction that has not seen the hold precedes it in the log, and has been applied by now.
	g := u.c.acquire()
	defer g.release()
	if h.Revision < g.machine.Space(space).CompactRevision() {
		return result, mvcc.ErrCompacted
	}
	return admintypes.UndoHeld{Held: true}, nil
}

func mayWriteScope(m *state.Machine, who policy.Principal, space mvcc.SpaceID, scope admintypes.UndoScope) bool {
	if space == mvcc.SpaceConsulKV {
		return m.AuthorizeResource(who, policy.Write, policy.Resource{Space: policy.Key, Name: string(scope.Prefix), Prefix: !scope.Exact}) == nil
	}
	return m.Authorize(who, &state.Delete{Space: space, Span: scopeSpan(scope)}) == nil
}

// storeHold replaces the hold with the ID of h, or removes it if h has no revision. It returns false if
// another undo has changed the row meanwhile.
func (u Undo) storeHold(ctx context.Context, h historyHold) (bool, error) {
	now := u.c.clock()
	g := u.c.acquire()
	holds, row, err := readHolds(g.machine, now)
	g.release()
	if err != nil {
		return false, err
	}

	others := slices.DeleteFunc(slices.Clone(holds), func(other historyHold) bool { return other.ID == h.ID })
	switch {
	case h.Revision <= 0 && len(others) == len(holds):
		return true, nil
	case h.Revision <= 0:
		holds = others
	case len(others) >= maxUndos:
		return false, fault.ErrTooManyRequests.WithHint("%d undos are running; wait until one has finished", len(others))
	default:
		h.Renewed = now.UnixMilli()
		holds = append(others, h)
	}
	value, err := json.Marshal(holds)
	if err != nil {
		return false, err
	}

	key := []byte(state.HoldsKey)
	result, err := u.c.Txn(ctx, u.c.system, &state.Txn{
		Space:   mvcc.SpaceSystem,
		Compare: []state.Compare{{Target: state.CompareMod, Result: state.CompareEqual, Span: storage.KeySpan(key), Number: row}},
		Success: []state.Op{{Put: &state.Put{Space: mvcc.SpaceSystem, Key: key, Value: value}}},
	}, false)
	return err == nil && result.Succeeded, err
}
