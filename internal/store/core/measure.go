package core

import (
	"context"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Measurements is the part of Core that predicts the size of results; callers reach it as
// Core.Measurements. A write cannot be repeated after a wait for memory, so the APIs reserve the memory
// for its result beforehand. The state can change before the write is applied, so a result can exceed
// its measurement.
type Measurements struct {
	*base
	queue *turns.Queue // see begin
}

// Txn returns the size that the result of t can have. It returns 0 if it cannot measure t,
// for example because who may not run t, and leaves it to Core.Txn to report and audit the error.
func (s *Measurements) Txn(ctx context.Context, who policy.Principal, t *state.Txn) int64 {
	if !t.ReadOnly() {
		work := s.begin(ctx, who)
		defer work.End()
		ctx = turns.With(ctx, work)
	}

	var bytes int64
	err := scan(s.base, ctx, who, func(m *state.Machine, who policy.Principal, work *turns.Work) (err error) {
		if err := m.Authorize(who, t); err != nil {
			return err
		}
		bytes, err = m.MeasureTxn(t, work)
		return err
	})
	if err != nil {
		return 0
	}
	return bytes
}

// begin returns the work for measuring the result of a log command. A write must not wait
// behind lists, but thousands of concurrent scans would delay the Raft loop. Long measurements
// therefore wait only for each other, as their commands do when they are applied.
func (s *Measurements) begin(ctx context.Context, who policy.Principal) *turns.Work {
	work := s.Callers.BeginWork(ctx, who)
	work.OnWait = turns.From(ctx).Waiting
	if work.Caller.Queue != nil {
		work.Caller.Queue = s.queue
	}
	return work
}

// Reservation obtains the memory for the results of a batch before the batch is proposed. If it
// returns an error, the batch fails with that error and has no effect.
type Reservation func(catalog.ResultSize) error

type reservationKey struct{}

// WithReservation returns a context in which Discover measures a batch's results and calls reserve.
func WithReservation(ctx context.Context, reserve Reservation) context.Context {
	return context.WithValue(ctx, reservationKey{}, reserve)
}

// ReservationOf returns the Reservation of a context, or nil.
func ReservationOf(ctx context.Context) Reservation {
	reserve, _ := ctx.Value(reservationKey{}).(Reservation)
	return reserve
}

// reserveResults calls the Reservation of ctx, if there is one, for the results of r.
func (s *Measurements) reserveResults(ctx context.Context, who policy.Principal, r *state.ConsulTxn) error {
	reserve := ReservationOf(ctx)
	if reserve == nil || state.Validate(r) != nil {
		return nil
	}

	var size catalog.ResultSize
	work := s.begin(ctx, who)
	err := scan(s.base, turns.With(ctx, work), who, func(m *state.Machine, who policy.Principal, work *turns.Work) (err error) {
		if err := m.Authorize(who, r); err != nil {
			return err
		}
		caller := Caller{Who: who, View: m.PolicyView()}
		kv, cat := m.Space(mvcc.SpaceConsulKV), m.Space(mvcc.SpaceCatalog)
		size, err = catalog.Measure(storage.Metered(m.Engine(), work), kv, cat, r.Ops, caller.MayRead)
		return err
	})
	work.End()
	if err != nil {
		return ctx.Err() // The proposal reports and audits any other error.
	}
	return reserve(size)
}
