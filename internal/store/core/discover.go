package core

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/state"
)

// Faults of discovery.
var (
	ErrSessionTTL      = fault.New(fault.Invalid, "invalid session TTL").WithHint("a session's TTL is a duration from 10s to 24h, or empty")
	ErrSessionNotFound = fault.New(fault.NotFound, "session not found")
	errTooManyWaiters  = fault.New(fault.Exhausted, "too many blocking queries").WithHint("ask another member, or wait for fewer things at once")
)

// The shortest and the longest TTL of a session, as in Consul.
const (
	leastSessionTTL = 10 * time.Second
	mostSessionTTL  = 24 * time.Hour
)

// Discover applies a batch of operations on Consul's catalog and key-value pairs: all of them, or none. If an operation fails, that is
// not an error but a Failure in the outcome. The caller must not change ops afterwards.
func (c *Core) Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error) {
	if err := checkSessions(ops); err != nil {
		return catalog.Outcome{}, err
	}
	out, err := call[*catalog.Outcome](c.base, ctx, who, &state.ConsulTxn{Ops: ops})
	if err != nil {
		return catalog.Outcome{}, err
	}
	return *out, nil
}

// checkSessions refuses sessions with an invalid TTL. The machine has no clock and does not parse the TTL.
func checkSessions(ops []catalog.Op) error {
	for i := range ops {
		if s := ops[i].Session; ops[i].Verb == catalog.SessionCreate && s != nil && s.TTL != "" {
			if ttl, err := time.ParseDuration(s.TTL); err != nil || ttl != 0 && (ttl < leastSessionTTL || ttl > mostSessionTTL) {
				return ErrSessionTTL
			}
		}
	}
	return nil
}
