package core

import (
	"cmp"
	"context"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// Callers finds the caller of a request; see Options.Caller. Users of Core reach it as Core.Callers.
type Callers func(context.Context) turns.Caller

// BeginWork returns new work for the caller of a request, who must end it. A caller that does more than
// one read, or that encodes a large result, passes the work to Core with turns.With. Otherwise each read
// is a work of its own.
func (f Callers) BeginWork(ctx context.Context, who policy.Principal) *turns.Work {
	w := turns.Begin(f.of(ctx))
	nameWork(w, who)
	return w
}

// of returns the caller of a request, which is the zero value for the member's own requests.
func (f Callers) of(ctx context.Context) turns.Caller {
	if f == nil {
		return turns.Caller{}
	}
	return f(ctx)
}

// nameWork distinguishes the users and tokens that share a certificate or have none.
func nameWork(w *turns.Work, who policy.Principal) {
	w.Caller.Client = cmp.Or(who.User(), who.Token(), w.Caller.Client)
}

// workOf returns the work that the reads of a request count toward, and the same work as own if the
// caller must end it. The member's own reads have no work, because they may hold locks.
func (f Callers) workOf(ctx context.Context, who policy.Principal) (w, own *turns.Work) {
	if w = turns.From(ctx); w != nil {
		nameWork(w, who)
	} else if who.Kind() != policy.System {
		own = f.BeginWork(ctx, who)
		w = own
	}
	return w, own
}

// scan is like b.read for a function whose cost grows with the data. f must count its reads toward work,
// and may be called again after a wait for a turn.
func scan(b *base, ctx context.Context, who policy.Principal, f func(*state.Machine, policy.Principal, *turns.Work) error) error {
	work, own := b.Callers.workOf(ctx, who)
	defer own.End()
	return work.Do(ctx, func() error {
		return b.read(who, func(m *state.Machine, who policy.Principal) error { return f(m, who, work) })
	})
}
