package core

import (
	"context"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/state"
)

// Errors of RestoreConsul.
var (
	errRestoreEarly = fault.New(fault.Conflict, "some members run an earlier version, or may go back to one, and cannot restore a snapshot").
			WithHint("see `holdfast upgrade status`")
	errRestoreLarge = fault.New(fault.Invalid, "the snapshot is too large to be restored in one step").
			WithHint("pairs and catalog may take %d MiB together. Pairs go in one by one with `consul kv import`", limits.FirstMaxRequest>>20)
	errRestoreRefused = fault.New(fault.Invalid, "the snapshot contradicts itself, and nothing was changed")
)

// restoreTimeout is how long a restore may take: deciding half a million pairs takes many seconds on a busy member.
const restoreTimeout = 5 * time.Minute

const nameConsulCopy = "consul snapshot"

// permitConsul checks that who has full rights in Consul's spaces: only then may he read every pair.
func (c *Copies) permitConsul(who policy.Principal, action string) error {
	err := c.read(who, func(m *state.Machine, who policy.Principal) error {
		return m.AuthorizeLookup(who, catalog.Query{Kind: catalog.QueryPairs})
	})
	if err != nil {
		c.refused(who, action, err)
	}
	return err
}

// confirmLeader returns when this member has everything that was acknowledged, and fails without a leader.
func (c *Copies) confirmLeader(ctx context.Context) error {
	if c.replog.Status().Leader == 0 { // it would wait for one
		return ErrNoLeader
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return c.linearize(ctx)
}

// CopyConsul lets read have all pairs, the catalog and the sessions, as of one moment: everything that was acknowledged before the call or,
// with stale, what this member has. It needs full rights in Consul's spaces. The context that read gets ends when it has to return.
func (c *Copies) CopyConsul(ctx context.Context, who policy.Principal, stale bool, read func(context.Context, *state.ConsulCopy) error) error {
	how := copying{name: nameConsulCopy, confirm: c.confirmLeader, permit: func() error { return c.permitConsul(who, nameConsulCopy) }}
	if stale {
		how.confirm = func(context.Context) error { return nil }
	}
	return c.copySnapshot(ctx, who, how, func(ctx context.Context, s *state.Snapshot) error {
		whole, err := s.ConsulCopy()
		if err != nil {
			return err
		}
		return read(ctx, whole)
	})
}

// MayRestoreConsul checks the rights for RestoreConsul, and whether the members can do it.
func (c *Copies) MayRestoreConsul(ctx context.Context, who policy.Principal) error {
	if err := c.checkRead(ctx, false); err != nil {
		return err
	}
	if err := c.permitConsul(who, state.Name(&state.ConsulRestore{})); err != nil {
		return err
	}
	g := c.acquire()
	defer g.release()
	if !g.machine.Takes(&state.ConsulRestore{}) {
		return errRestoreEarly
	}
	return nil
}

// RestoreConsul replaces all pairs, the catalog and the sessions by what ops set, in one step; see catalog.Replace.
func (c *Copies) RestoreConsul(ctx context.Context, who policy.Principal, ops []catalog.Op) error {
	if err := c.MayRestoreConsul(ctx, who); err != nil {
		return err
	}
	if err := checkSessions(ops); err != nil {
		return err
	}
	r := &state.ConsulRestore{Ops: ops}
	if state.Size(r) > limits.FirstMaxRequest {
		return errRestoreLarge
	}
	if err := c.recordControl(who, r, fmt.Sprintf("%d nodes, services, checks, sessions and pairs", len(ops))); err != nil {
		return err
	}
	out, err := call[*catalog.Outcome](c.base, ctx, who, r)
	if err != nil {
		return err
	}
	for _, f := range out.Failures {
		return errRestoreRefused.WithHint("its entry %d: %s", f.Op+1, f.What)
	}
	return nil
}
