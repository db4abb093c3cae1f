package simulation

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// TestPoison: some command panics while it is applied. From feature level 3 on only that command fails. Below that, the operator starts every member with the option
// to skip one log entry. In both cases the cluster continues, and its clients observe nothing that is impossible with a correct cluster.
func TestPoison(t *testing.T) {
	for _, level := range []uint32{2, 3} {
		p := planOf(1)
		p.Duration, p.Members, p.Level, p.Knows, p.Upgraded, p.Faults = 4*time.Minute, 3, level, level, false, nil
		for i := range 8 {
			p.Faults = append(p.Faults, scheduled{time.Duration(i+1) * 20 * time.Second, "poison", uint64(i)})
		}
		r := simulate(t, p, nil, nil)
		for _, v := range r.violations {
			t.Errorf("level %d: %s", level, v)
		}
		if refused, skipped := r.stats.Poisoned > 0, r.stats.Skipped > 0; refused != (level == 3) || skipped != (level == 2) || r.stats.Answered < 50 {
			t.Errorf("level %d: %s", level, r.stats)
		}
	}
}

// openState opens a machine that has a defect: it panics in the middle of every command that writes a key of that name.
func (m *member) openState(e *storage.Engine) (*state.Machine, error) {
	return state.Open(e, state.Options{Workers: dropHints(m.id), TestHook: func(name []byte) {
		if bytes.Contains(name, []byte("poison")) {
			panic("a defect")
		}
	}})
}

// dropHints returns workers that omit a random part of the lookups, which differs between members.
func dropHints(member uint64) mvcc.Workers {
	rng := rand.New(rand.NewPCG(member, 0))
	return func(n int, job func(from, to int)) { job(rng.IntN(n+1), n) }
}

// poison sends a command that panics on every member. If it were applied in part, clients would notice values that none of them has written.
func (w *world) poison(rng *rand.Rand) {
	m := w.victim(rng)
	if m == nil {
		return
	}
	kind := rng.IntN(4)
	w.call(m, 20*time.Second, "a poisonous command", func(ctx context.Context, c *core.Core) (any, error) {
		switch kind {
		case 0:
			_, _, err := c.Membership.MemberAdd(ctx, w.system, []string{"https://poison:2380"}, true)
			return nil, err
		case 1:
			found, err := c.Discover(ctx, w.system, []catalog.Op{
				{Verb: catalog.KVDeleteTree, Pair: &catalog.Pair{}}, {Verb: catalog.KVSet, Pair: &catalog.Pair{Key: "poison"}},
			})
			return found, err
		}
		return c.Txn(ctx, w.system, &state.Txn{Space: mvcc.SpaceEtcd, Success: []state.Op{
			{Put: &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("r1"), Value: []byte("half done")}},
			{Delete: &state.Delete{Space: mvcc.SpaceEtcd, Span: storage.Span{Start: []byte("s"), End: []byte("t")}}},
			{Put: &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("poison")}},
		}}, false)
	}, func(value any, err error) {
		switch {
		case err == nil:
			w.violate("a poisonous command was answered: %+v", value)
		case errors.Is(err, state.ErrPoison):
			w.stats.Poisoned++
		}
	})
}

// skips reports whether a member has ended at an entry that it cannot apply. The operator starts it with what it says.
func (w *world) skips(m *member, why error) bool {
	var end *state.UnappliableError
	if !errors.As(why, &end) {
		return false
	}
	if s, err := m.core.Status(context.Background(), w.system); err != nil || s.FeatureLevel >= 3 {
		w.violate("%s ends at feature level %d instead of refusing: %v (%v)", m.name(), s.FeatureLevel, why, err)
	}
	m.skip = end.Entry
	w.stats.Skipped++
	return true
}
