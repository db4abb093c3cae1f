package core

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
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

// permitConsul resolves the token of who and checks that who may write ACLs, because a snapshot
// contains every secret.
func (c *Copies) permitConsul(ctx context.Context, who *policy.Principal, action string) error {
	err := c.resolve(ctx, who)
	if err == nil {
		err = c.read(*who, func(m *state.Machine, who policy.Principal) error {
			return m.AuthorizeResource(who, policy.Write, policy.Resource{Space: policy.ACL})
		})
	}
	if err != nil {
		c.refused(*who, action, err)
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

// CopyConsul calls read with a consistent snapshot of all KV entries, the catalog, the sessions and
// the ACL objects. The snapshot contains all writes acknowledged before the call. If stale is set,
// the snapshot contains only the writes that this member has applied. The caller needs full access
// to Consul's spaces. The read function must return when its context is canceled.
func (c *Copies) CopyConsul(ctx context.Context, who policy.Principal, stale bool, read func(context.Context, *state.ConsulCopy) error) error {
	how := copyOptions{name: nameConsulCopy, confirm: c.confirmLeader, permit: func() error { return c.permitConsul(ctx, &who, nameConsulCopy) }}
	if err := how.permit(); err != nil { // resolves the token, which the audit event names
		return err
	}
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
	if err := c.permitConsul(ctx, &who, state.Name(&state.ConsulRestore{})); err != nil {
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
// of r, and the ACL objects if r has any. taken is the time of the snapshot, or zero if it is unknown.
func (c *Copies) RestoreConsul(ctx context.Context, who policy.Principal, r *state.ConsulRestore, taken time.Time) (omitted state.OmittedTokens, err error) {
	if err := c.MayRestoreConsul(ctx, who); err != nil {
		return omitted, err
	}
	if err := cmp.Or(c.resolve(ctx, &who), checkSessions(r.Ops)); err != nil {
		return omitted, err
	}
	subject := fmt.Sprintf("%d nodes, services, checks, sessions and KV entries", len(r.Ops))
	forgotten := 0
	if r.ACLs != nil {
		if err := c.awaitLevel(ctx); err != nil {
			return omitted, err
		}
		subject += ", and all ACL objects"
		all := r.ACLs
		r = &state.ConsulRestore{Ops: r.Ops, ACLs: c.withoutForgotten(all, taken)}
		forgotten = len(all.Ops) - len(r.ACLs.Ops)
	}
	if state.Size(r) > limits.FirstMaxRequest {
		return omitted, errRestoreLarge
	}
	if err := c.recordControl(who, r, subject); err != nil {
		return omitted, err
	}
	out, err := call[*state.ConsulRestoreResult](c.base, ctx, who, r)
	if err != nil {
		return omitted, err
	}
	for _, f := range out.Failures {
		return omitted, errRestoreRefused.WithHint("snapshot entry %d: %s", f.Op+1, f.What)
	}
	omitted = out.Omitted
	omitted.Forgotten = forgotten
	omitted.LockedOut = omitted != state.OmittedTokens{} && !c.accessView().HasManager()
	return omitted, c.outlastProofs(ctx) // the restore may have ended sessions
}

// withoutForgotten returns the ACL objects of a snapshot without the tokens whose revocation may have
// expired. Revocations expire by the time of the entries, which does not follow a clock that is set back.
func (c *Copies) withoutForgotten(ch *access.Change, taken time.Time) *access.Change {
	g := c.acquire()
	defer g.release()
	return g.machine.Access().WithoutForgotten(*ch, taken.UnixMilli(), max(c.clock().UnixMilli(), g.machine.Time()))
}
