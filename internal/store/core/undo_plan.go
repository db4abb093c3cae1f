package core

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// An undo that stops halfway at a quota leaves that quota full. The next write of an application would
// then compact the history that has the remaining keys. An undo therefore announces the size of all its
// changes, and is refused before its first write unless they fit.

const (
	// undoSpareShare is the share of the store's quota that an undo leaves to other applications. A
	// recommended quota has at least the same share to spare.
	undoSpareShare = 20
	// maxPairOverhead is the most that a Consul KV entry without a session stores beside its value.
	maxPairOverhead = 22
	// These limits of a part keep the sums of a plan from overflowing.
	maxPartKeys, maxPartBytes = 1 << 30, 1 << 45
)

var errUndoPlan = fault.New(fault.Invalid, "invalid plan of an undo").
	WithHint("send at most %d parts, each with a key, the number of its keys and their size", admintypes.MaxUndoParts)

// hiddenQuota replaces the remedy if the caller may not learn the usage from which it is computed.
const hiddenQuota = "ask an admin to run this undo with --dry-run, which names the quota to raise"

func validPlan(plan []admintypes.UndoPart) bool {
	return len(plan) <= admintypes.MaxUndoParts && !slices.ContainsFunc(plan, func(p admintypes.UndoPart) bool {
		return len(p.Key) == 0 || p.Keys <= 0 || p.Keys > maxPartKeys || p.Bytes <= 0 || p.Bytes > maxPartBytes
	})
}

// planOf returns the plan of an undo that has only the given changes.
func planOf(changes []admintypes.UndoChange) []admintypes.UndoPart {
	plan := make([]admintypes.UndoPart, len(changes))
	for i, c := range changes {
		plan[i] = c.Part()
	}
	return plan
}

// quotasWithin returns the prefixes with a quota that cover only some keys of a scope.
func (u Undo) quotasWithin(space mvcc.SpaceID, scope admintypes.UndoScope) (prefixes [][]byte) {
	if scope.Exact {
		return nil
	}
	for _, x := range u.c.meters.all() {
		if x.space == space && len(x.prefix) > len(scope.Prefix) && bytes.HasPrefix(x.prefix, scope.Prefix) {
			prefixes = append(prefixes, bytes.Clone(x.prefix))
		}
	}
	return prefixes
}

// demand is what an undo adds below one quota.
type demand struct {
	meter   *meter // nil for the store's quota
	visible bool   // the caller may learn the usage
	bytes   int64
	puts    int64
}

// checkPlan refuses an undo that does not fit into every quota while the revision keep stays readable.
func (u Undo) checkPlan(ctx context.Context, who policy.Principal, space mvcc.SpaceID, plan []admintypes.UndoPart, keep int64) error {
	if len(plan) == 0 {
		return nil
	}
	work := u.c.Callers.BeginWork(ctx, who)
	defer work.End()
	turns.From(ctx).Yield()
	ctx = turns.With(ctx, work)

	var demands []demand
	err := scan(u.c.base, ctx, who, func(m *state.Machine, who policy.Principal, work *turns.Work) (err error) {
		demands, err = u.demandsOf(m, who, work, space, plan)
		return err
	})
	if err != nil {
		return err
	}

	var remedies []string
	for _, d := range demands {
		if d.puts == 0 {
			continue // Deletions succeed above a quota.
		}

		var remedy string
		if d.meter == nil {
			remedy = u.storeRemedy(d, keep)
		} else if remedy, err = u.prefixRemedy(ctx, who, d, keep); err != nil {
			return err
		}
		if remedy != "" && !d.visible {
			remedy = hiddenQuota
		}
		if remedy != "" && !slices.Contains(remedies, remedy) {
			remedies = append(remedies, remedy)
		}
	}
	if len(remedies) == 0 {
		return nil
	}
	return state.ErrNoSpace.WithHint("the keys that the undo writes do not all fit. To make room:\n  %s", strings.Join(remedies, "\n  "))
}

// demandsOf adds up a plan for each quota of a space.
func (u Undo) demandsOf(m *state.Machine, who policy.Principal, work *turns.Work, space mvcc.SpaceID, plan []admintypes.UndoPart) ([]demand, error) {
	var demands []demand
	if space == mvcc.SpaceEtcd && u.c.limits.QuotaBytes >= 0 {
		demands = append(demands, demand{visible: m.AuthorizeControl(who, policy.StatusRead) == nil})
	}
	for _, x := range u.c.meters.all() {
		if x.space == space {
			demands = append(demands, demand{meter: x, visible: m.AuthorizePrefix(who, space, string(x.prefix)) == nil})
		}
	}

	overhead := valueOverhead(m, space)
	for _, part := range plan {
		if err := work.Spend(turns.Row); err != nil {
			return nil, err
		}

		// Whether keys fit says something about the usage. A writer could also find out by writing.
		writable := mayWriteScope(m, who, space, admintypes.UndoScope{Prefix: part.Key, Exact: true})
		for i := range demands {
			d := &demands[i]
			applies := d.meter == nil || bytes.HasPrefix(part.Key, d.meter.prefix)
			if !applies || !d.visible && !writable {
				continue
			}
			d.bytes += part.Bytes
			if !part.Delete {
				d.bytes += part.Keys * overhead
				d.puts += part.Keys
			}
		}
	}
	return demands, nil
}

// valueOverhead returns the most by which a stored value is longer than the value of a change.
func valueOverhead(m *state.Machine, space mvcc.SpaceID) int64 {
	if space == mvcc.SpaceConsulKV {
		return maxPairOverhead
	}
	if e := m.Encryption(); e != nil && e.Set != nil {
		return int64(e.Set.Overhead())
	}
	return 0
}

// storeRemedy says how to make d fit into the store's quota. It returns "" if d fits.
func (u Undo) storeRemedy(d demand, keep int64) string {
	// The changes of a request are admitted by their cost, which exceeds their logical size.
	excess := state.Cost(&state.Put{}) - mvcc.VersionBytes(nil, 0)
	size := d.bytes + min(d.puts, admintypes.MaxUndoChanges)*excess

	g := u.c.acquire()
	defer g.release()
	m, quota := g.machine, u.c.limits.QuotaBytes
	kept := m.Space(mvcc.SpaceEtcd).Bytes() - u.c.quota.reclaimable(m, u.c.clock(), keep)
	if kept+size <= quota && u.c.quota.counted(m)+size <= quota-quota/undoSpareShare {
		return ""
	}
	return "raise limits.quota-bytes or --quota-backend-bytes to at least " + roundQuota(withSpare(kept+size))
}

// prefixRemedy returns the command that makes d fit into the quota of its prefix, or "" if d fits.
func (u Undo) prefixRemedy(ctx context.Context, who policy.Principal, d demand, keep int64) (string, error) {
	x := d.meter
	u.c.meters.mu.Lock()
	measured := x.measured
	u.c.meters.mu.Unlock()
	if measured && x.used.Load()+d.bytes <= x.limit.Load() {
		return "", nil
	}

	kept, err := u.keptBytes(ctx, who, x, keep)
	if err != nil || kept+d.bytes <= x.limit.Load() {
		return "", err
	}
	words := []string{"holdfast", "quota", "set", "--keyspace", x.space.Name()}
	if bytes.HasPrefix(x.prefix, []byte("-")) {
		words = append(words, "--")
	}
	// The application keeps the room that it has now.
	size := max(x.limit.Load()+d.bytes, withSpare(kept+d.bytes))
	return shell.Join(append(words, string(x.prefix), roundQuota(size))...), nil
}

// keptBytes returns the size of the prefix of x, without the history that can give way while the revision
// keep stays readable. ctx must have a work.
func (u Undo) keptBytes(ctx context.Context, who policy.Principal, x *meter, keep int64) (int64, error) {
	var history historySizes
	if x.space == mvcc.SpaceEtcd && u.c.quota.onDemand {
		err := u.c.readStale(u.c.system, func(m *state.Machine, _ policy.Principal) (err error) {
			_, history, err = oldHistory(m, x.space, u.c.clock(), keep)
			return err
		})
		if err != nil {
			return 0, err
		}
	}

	var total int64
	cursor := mvcc.UsageScan{Span: state.PrefixSpan(string(x.prefix))}
	for more := true; more; turns.From(ctx).Yield() {
		// A step may be repeated, so it works on copies.
		next, sum, size := cursor, history, total
		err := scan(u.c.base, ctx, who, func(m *state.Machine, _ policy.Principal, work *turns.Work) (err error) {
			next, sum, size = cursor, history, total
			next.OnHistory = sum.add
			more, err = next.Step(m.Space(x.space), storage.Metered(m.Engine(), work), usageStep, func(_ []byte, n int64, _ bool) { size += n })
			return err
		})
		if err != nil {
			return 0, err
		}
		cursor, history, total = next, sum, size
	}
	return total - history.total(), nil
}

// withSpare returns the quota that has its spare share free beside the given size.
func withSpare(size int64) int64 { return size + size/(undoSpareShare-1) }

// roundQuota formats a round quota above the given size.
func roundQuota(size int64) string {
	if size < 10<<20 {
		return fmt.Sprintf("%dKiB", size>>10+1)
	}
	return fmt.Sprintf("%dMiB", size>>20+1)
}
