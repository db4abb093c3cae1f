package authority

import (
	"context"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file checks the permissions of callers.
//
// Rows are committed as the system, so the state machine does not authorize the caller again. For
// a caller whose permission comes from a subject, the commit instead depends on two rows: the
// revocation of its certificate, and subjectsChangedKey.

// subjectsChangedKey is the row that is written after every change that can reduce the permissions
// of a subject, and before that change is acknowledged.
var subjectsChangedKey = caspace.ChangedRows + "subjects"

// delegation is a permission that a subject needs for as long as its request runs.
type delegation struct {
	who    policy.Principal
	right  policy.Action
	action string // for the audit log
}

type delegationKey struct{}

// permit returns an error and writes an audit event unless who may perform right. The caller must
// use the returned context for its commits, which then fail once who has lost the permission.
func (b *base) permit(ctx context.Context, who policy.Principal, right policy.Action, action string) (context.Context, error) {
	if err := b.o.Core.Require(who, right, action); err != nil {
		return ctx, err
	}
	if who.Role() == policy.RoleClient { // all other permissions last as long as the certificate
		ctx = context.WithValue(ctx, delegationKey{}, &delegation{who, right, action})
	}
	return ctx, nil
}

// permitOn is like permit for an operation on the CA with the given name. An operation on a
// built-in issuer or root requires policy.ClusterCA instead of right.
func (b *base) permitOn(ctx context.Context, who policy.Principal, right policy.Action, name, action string) (context.Context, error) {
	return b.permit(ctx, who, rightOn(right, name), action)
}

// rightOn returns the permission that an operation on the CA with the given name requires.
func rightOn(right policy.Action, name string) policy.Action {
	if isBuiltinName(name) {
		return policy.ClusterCA
	}
	return right
}

// RevocationRight returns the permission to revoke the certificates and grants of a CA.
func RevocationRight(name string) policy.Action { return rightOn(policy.CARevoke, name) }

// isBuiltinName reports whether name refers to any generation of a built-in issuer or root.
func isBuiltinName(name string) bool {
	name, _, _ = strings.Cut(name, ".")
	for _, issuer := range Roles() {
		if name == issuer {
			return true
		}
	}
	return name == rootName || name == servicesName
}

// Administer returns an error unless who may perform right, which must be an action that no subject
// can have. It writes the action to the audit log before the caller performs the action. subject is
// the object of the action.
func (b *base) Administer(who policy.Principal, right policy.Action, action, subject string) error {
	if err := b.o.Core.Require(who, right, action); err != nil {
		return err
	}
	return b.o.Core.RecordControl(who, action, subject)
}

// AdministerCA is like Administer for an operation on the CA with the given name. The caller must
// pass the returned context to Transact.
func (b *base) AdministerCA(ctx context.Context, who policy.Principal, right policy.Action, name, action, subject string) (context.Context, error) {
	ctx, err := b.permitOn(ctx, who, right, name, action)
	if err != nil {
		return ctx, err
	}
	return ctx, b.o.Core.RecordControl(who, action, subject)
}

// MayRead returns an error unless who may read CAs and the certificates that they have issued.
func (b *base) MayRead(who policy.Principal) error {
	return b.o.Core.Require(who, policy.CARead, actionRead)
}

// Transact commits a transaction in SpaceCA as the system, and reports whether its conditions held.
// If ctx belongs to the request of a subject, Transact returns an error and writes nothing once the
// subject has lost the permission or its certificate has been revoked.
func (b *base) Transact(ctx context.Context, conditions []state.Compare, ops []state.Op) (bool, error) {
	d, _ := ctx.Value(delegationKey{}).(*delegation)
	if d == nil {
		return b.space.Txn(ctx, conditions, ops...)
	}
	cert, _ := d.who.Certificate()
	seen, err := b.space.Get(ctx, []byte(subjectsChangedKey), true)
	if err != nil {
		return false, err
	}
	for range 20 {
		// The row is read first, so the permission is at least as recent as the row.
		if err := b.o.Core.Require(d.who, d.right, d.action); err != nil {
			return false, err
		}
		guards := []state.Compare{caspace.Unchanged([]byte(subjectsChangedKey), caspace.Revision(seen)), caspace.Absent(state.RevokedKey(cert))}
		if done, err := b.space.Txn(ctx, slices.Concat(conditions, guards), ops...); err != nil || done {
			return done, err
		}
		if err := b.checkNotRevoked(ctx, d.who, d.action); err != nil {
			return false, err
		}
		current, err := b.space.Get(ctx, []byte(subjectsChangedKey), false)
		if err != nil || caspace.Revision(current) == caspace.Revision(seen) {
			return false, err
		}
		seen = current
	}
	return false, pkitypes.ErrConcurrentChange
}

// checkNotRevoked returns an error and writes an audit event if the certificate of who is revoked.
func (b *base) checkNotRevoked(ctx context.Context, who policy.Principal, action string) error {
	cert, holds := who.Certificate()
	if !holds {
		return nil
	}
	gone, err := b.row(ctx, state.RevokedKey(cert))
	if err != nil || gone == nil {
		return err
	}
	b.auditRefusal(ctx, who, action, state.ErrRevoked)
	return state.ErrRevoked
}

// SubjectsChanged ensures that no request commits with a permission that its subject has already
// lost. It must be called after a subject is changed or deleted, before the change is acknowledged.
func (b *base) SubjectsChanged(ctx context.Context) error {
	return b.space.Write(ctx, []byte(subjectsChangedKey), nil)
}
