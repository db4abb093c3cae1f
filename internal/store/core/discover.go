package core

import (
	"context"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/state"
)

// Service discovery errors.
var (
	ErrSessionTTL      = fault.New(fault.Invalid, "invalid session TTL").WithHint("use a TTL between 10s and 24h, or leave it empty")
	ErrSessionNotFound = fault.New(fault.NotFound, "session not found")
	errTooManyWaiters  = fault.New(fault.Exhausted, "too many blocking queries").WithHint("try another member, or run fewer blocking queries at a time")
)

// The minimum and maximum TTL of a session, as in Consul.
const (
	minSessionTTL = 10 * time.Second
	maxSessionTTL = 24 * time.Hour
)

// Discover atomically applies a batch of operations to Consul's catalog and KV store. A failed
// operation is reported as a Failure in the outcome, not as an error. The caller must not modify
// ops afterwards.
//
// If ACL rules deny some operations, Discover returns both an error and an outcome whose Failures
// list those operations. Results that the principal may not read are removed. See also
// WithReservation.
func (c *Core) Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error) {
	if err := checkSessions(ops); err != nil {
		return catalog.Outcome{}, err
	}
	r := &state.ConsulTxn{Ops: ops}
	if err := c.resolve(ctx, &who); err != nil {
		c.refused(who, refusedAction(c.base, who, r, err), err)
		return catalog.Outcome{}, err
	}
	if c.isVoid(who, ops) {
		if err := c.checkRead(ctx, false); err != nil {
			return catalog.Outcome{}, err
		}
		if c.isVoid(who, ops) {
			return voidOutcome(ops), c.outlastSessionProofs(ctx, ops)
		}
	}
	if err := c.Measurements.reserveResults(ctx, who, r); err != nil {
		return catalog.Outcome{}, err
	}
	out, err := call[*catalog.Outcome](c.base, ctx, who, r)
	if err == nil {
		err = c.outlastSessionProofs(ctx, ops)
	}
	if err != nil && !errors.Is(err, state.ErrPermissionDenied) {
		return catalog.Outcome{}, err
	}
	g := c.acquire()
	defer g.release()
	caller := Caller{Who: who, View: g.machine.PolicyView()}
	if err == nil {
		out.Filter(caller.MayRead)
		c.data.noteTrees(&caller, ops, out)
		return *out, nil
	}
	var denied catalog.Outcome
	if (who.ACL() != policy.ACLOff || caller.View.Subject(&who) != nil) && !c.stopped.Load() {
		denied.Failures, _ = g.machine.DeniedOps(who, ops) // without the list, err still describes the first denial
	}
	return denied, err
}

// isVoid reports whether who has no token and ops can neither change nor return anything. Deleting
// a missing object and reading a tree need no permission, and must not let an unauthenticated
// caller fill the Raft log.
func (c *Core) isVoid(who policy.Principal, ops []catalog.Op) bool {
	if who.Token() != access.AnonymousID || who.ACL() != policy.ACLDeny || len(ops) == 0 {
		return false
	}
	g := c.acquire()
	defer g.release()
	readsKeys := func(r policy.Rule) bool { return r.Space == policy.Key && r.Access != policy.Deny }
	if c.stopped.Load() || slices.ContainsFunc(g.machine.Access().OfToken(access.AnonymousID).Rules.All(), readsKeys) &&
		slices.ContainsFunc(ops, func(op catalog.Op) bool { return op.Pair != nil }) {
		return false
	}
	for i := range ops {
		if !ops[i].WellFormed() || ops[i].Verb == catalog.SessionExpire {
			return false
		}
		if needs, err := catalog.Needed(ops, i, g.machine); err != nil || needs != (catalog.Needs{}) {
			return false
		}
	}
	return true
}

// voidOutcome returns the outcome of ops for which isVoid holds.
func voidOutcome(ops []catalog.Op) (out catalog.Outcome) {
	for i, op := range ops {
		if op.Verb == catalog.ServiceDeleteCAS || op.Verb == catalog.CheckDeleteCAS {
			out.Failures = append(out.Failures, catalog.Failure{Op: i, Kind: catalog.Mismatch, What: "failed to delete a missing object, index is stale"})
		}
	}
	if out.Failures == nil {
		out.Results = make([]catalog.Result, len(ops))
	}
	return out
}

// checkSessions rejects sessions with an invalid TTL. The state machine has no clock and does not
// parse TTLs.
func checkSessions(ops []catalog.Op) error {
	for i := range ops {
		if s := ops[i].Session; ops[i].Verb == catalog.SessionCreate && s != nil && s.TTL != "" {
			if ttl, err := time.ParseDuration(s.TTL); err != nil || ttl != 0 && (ttl < minSessionTTL || ttl > maxSessionTTL) {
				return ErrSessionTTL
			}
		}
	}
	return nil
}
