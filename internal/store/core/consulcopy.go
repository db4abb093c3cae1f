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

// Errors returned by RestoreConsul.
var (
	errRestoreNeedsUpgrade = fault.New(fault.Conflict, "cannot restore a snapshot while some members run, or could be downgraded to, an earlier version").
				WithHint("run `holdfast upgrade status` to check the progress of the upgrade")
	errRestoreLarge = fault.New(fault.Invalid, "the snapshot is too large to be restored in one step").
			WithHint("KV entries and the catalog are limited to %d MiB in total; use `consul kv import` to import the KV entries individually", limits.FirstMaxRequest>>20)
	errRestoreRefused = fault.New(fault.Invalid, "the snapshot is inconsistent; nothing was changed")
)

// restoreTimeout is the timeout of a restore. Applying half a million KV entries takes many seconds
// on a busy member.
const restoreTimeout = 5 * time.Minute

const nameConsulCopy = "consul snapshot"

// permitConsul checks that who has full access to Consul's spaces, which is required to read all KV
// entries.
func (c *Copies) permitConsul(who policy.Principal, action string) error {
	err := c.read(who, func(m *state.Machine, who policy.Principal) error {
		return m.AuthorizeLookup(who, catalog.Query{Kind: catalog.QueryPairs})
	})
	if err != nil {
		c.refused(who, action, err)
	}
	return err
}

// confirmLeader waits until this member has applied all acknowledged writes. It fails if there is
// no leader.
func (c *Copies) confirmLeader(ctx context.Context) error {
	if c.replog.Status().Leader == 0 { // linearize would wait for a leader
		return ErrNoLeader
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return c.linearize(ctx)
}

// CopyConsul calls read with a consistent snapshot of all KV entries, the catalog and the sessions.
// The snapshot contains all writes acknowledged before the call. If stale is set, the snapshot
// contains only the writes that this member has applied. The caller needs full access to Consul's
// spaces. The read function must return when its context is canceled.
func (c *Copies) CopyConsul(ctx context.Context, who policy.Principal, stale bool, read func(context.Context, *state.ConsulCopy) error) error {
	how := copyOptions{name: nameConsulCopy, confirm: c.confirmLeader, permit: func() error { return c.permitConsul(who, nameConsulCopy) }}
	if stale {
		how.confirm = func(context.Context) error { return nil }
	}
	return c.copySnapshot(ctx, who, how, func(ctx context.Context, s *state.Snapshot) error {
		consulCopy, err := s.ConsulCopy()
		if err != nil {
			return err
		}
		return read(ctx, consulCopy)
	})
}

// MayRestoreConsul checks that the principal may call RestoreConsul and that all members support
// restoring Consul snapshots.
func (c *Copies) MayRestoreConsul(ctx context.Context, who policy.Principal) error {
	if err := c.checkRead(ctx, false); err != nil {
		return err
	}
	if err := c.permitConsul(who, state.Name(&state.ConsulRestore{})); err != nil {
		return err
	}
	g := c.acquire()
	defer g.release()
	if !g.machine.Supports(&state.ConsulRestore{}) {
		return errRestoreNeedsUpgrade
	}
	return nil
}

// RestoreConsul atomically replaces all KV entries, the catalog and the sessions with the contents
// of ops. See catalog.Replace.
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
	if err := c.recordControl(who, r, fmt.Sprintf("%d nodes, services, checks, sessions and KV entries", len(ops))); err != nil {
		return err
	}
	out, err := call[*catalog.Outcome](c.base, ctx, who, r)
	if err != nil {
		return err
	}
	for _, f := range out.Failures {
		return errRestoreRefused.WithHint("snapshot entry %d: %s", f.Op+1, f.What)
	}
	return nil
}
