package state

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Authorize is the central permission check. It returns a fault if the principal is not allowed to
// send r. All nested operations are checked, including operations in a branch that will not run.
// Package core calls Authorize before proposing a request or running a read-only Txn. Apply repeats
// the check in log order. An error that is not a fault is a storage error.
func (m *Machine) Authorize(who policy.Principal, r Request) error {
	a := authorizer{auth: m.auth.Load(), secure: m.Secure(), facts: m}
	return asError(a.request(&who, r))
}

// AuthorizeRead returns a fault unless who may read, watch and count the keys in span.
func (m *Machine) AuthorizeRead(who policy.Principal, space mvcc.SpaceID, span storage.Span) error {
	a := authorizer{auth: m.auth.Load()}
	return asError(a.keys(&who, space, span, wantRead), nil)
}

// AuthorizeControl returns a fault unless who may perform an action that does not concern keys.
func (m *Machine) AuthorizeControl(who policy.Principal, action policy.Action) error {
	return asError(m.auth.Load().control(&who, action, ""), nil)
}

// AuthorizeSubject is like AuthorizeControl, but for an action on the user or role named subject.
// Users may read their own user record and roles.
func (m *Machine) AuthorizeSubject(who policy.Principal, action policy.Action, subject string) error {
	return asError(m.auth.Load().control(&who, action, subject), nil)
}

// AuthorizeLeaseKeys returns a fault unless who may list the keys attached to a lease, which
// requires read permission on each key.
func (m *Machine) AuthorizeLeaseKeys(who policy.Principal, id int64) error {
	a := authorizer{auth: m.auth.Load(), facts: m}
	if f := a.auth.control(&who, policy.LeaseRead, ""); f != nil {
		return f
	}
	return asError(a.attached(&who, id, wantRead))
}

// AuthorizeLeaseRenewal returns a fault if the principal may not renew a lease. Renewal extends the
// lifetime of the attached keys and therefore requires write permission on those keys.
func (m *Machine) AuthorizeLeaseRenewal(who policy.Principal, id int64) error {
	a := authorizer{auth: m.auth.Load(), facts: m}
	if f := a.auth.control(&who, policy.LeaseRenew, ""); f != nil {
		return f
	}
	return asError(a.attached(&who, id, wantWrite))
}

// asError returns err if err is not nil, and otherwise f. A nil *fault.Error is returned as a nil
// error.
func asError(f *fault.Error, err error) error {
	if err != nil {
		return err
	}
	if f != nil {
		return f
	}
	return nil
}

// authzData provides the stored data, other than the auth store, that permission checks depend on.
// The Machine implementation reads the published state, and the application implementation reads
// the batch being built.
type authzData interface {
	leaseKeys(id int64) ([][]byte, error)         // the keys attached to a lease
	catalogRow(key []byte) (mvcc.KV, bool, error) // a catalog row, used to find the node that owns it
}

func (m *Machine) leaseKeys(id int64) ([][]byte, error) {
	return m.spaces[mvcc.SpaceEtcd].LeaseKeys(m.engine, id)
}

// authorizer holds the inputs of a permission check.
type authorizer struct {
	auth   *AuthView
	secure bool
	facts  authzData
}

// request is the central permission check. It delegates to the authorize method of the request.
func (a *authorizer) request(who *policy.Principal, r Request) (*fault.Error, error) {
	if r == nil || who.Kind() == policy.Nobody {
		return ErrPermissionDenied, nil
	}
	return r.authorize(*a, *who) // passed by value, because pointers would escape to the heap
}

// adminOrMember allows only admins and members. This check protects the spaces that are hidden from
// clients.
func adminOrMember(who *policy.Principal) *fault.Error {
	if who.IsAdmin() || who.Kind() == policy.Member {
		return nil
	}
	return ErrPermissionDenied
}

func systemOnly(who *policy.Principal) *fault.Error {
	if who.Kind() == policy.System {
		return nil
	}
	return ErrPermissionDenied
}

// keys authorizes access to a key range in any space.
func (a *authorizer) keys(who *policy.Principal, space mvcc.SpaceID, span storage.Span, want accessType) *fault.Error {
	if who.Kind() == policy.Nobody {
		return ErrPermissionDenied
	}
	if space == mvcc.SpaceEtcd {
		return a.auth.keys(who, span, want)
	}
	return adminOrMember(who)
}

// key authorizes access to one key. A span is built only if necessary.
func (a *authorizer) key(who *policy.Principal, space mvcc.SpaceID, key []byte, want accessType) *fault.Error {
	if space == mvcc.SpaceEtcd && a.auth.enabled && !who.IsAdmin() {
		return a.auth.keys(who, storage.KeySpan(key), want)
	}
	return a.keys(who, space, storage.Span{Start: key}, want)
}

// attached authorizes access to all keys attached to a lease.
func (a *authorizer) attached(who *policy.Principal, lease int64, want accessType) (*fault.Error, error) {
	if !a.auth.enabled || who.IsAdmin() || a.auth.isRoot(who) {
		return nil, nil
	}
	keys, err := a.facts.leaseKeys(lease)
	if err != nil {
		return nil, err
	}
	for _, key := range keys {
		if f := a.auth.keys(who, storage.KeySpan(key), want); f != nil {
			return f, nil
		}
	}
	return nil, nil
}

func (v *AuthView) isRoot(who *policy.Principal) bool {
	u, f := v.actingUser(who)
	return f == nil && u != nil && u.root && !stale(who, u)
}

// stale reports whether the token of who predates the user's current password or the user itself,
// which may have been deleted and recreated.
func stale(who *policy.Principal, u *user) bool { return who.UserRevision() < u.since }

// control authorizes an action that does not concern keys.
func (v *AuthView) control(who *policy.Principal, action policy.Action, subject string) *fault.Error {
	class := action.Class()
	switch {
	case class == policy.ClassNone || who.Kind() == policy.Nobody:
		return ErrPermissionDenied
	case who.IsAdmin():
		return nil
	case class == policy.ClassOpen:
		if who.Kind() == policy.Holder && !mayActAsUser(who) {
			return ErrPermissionDenied
		}
		return nil
	case who.Kind() == policy.Member:
		if action == policy.MemberList || action == policy.StatusRead || action == policy.AlarmList {
			return nil
		}
		return ErrPermissionDenied
	case !v.enabled:
		return whenAuthOff(who)
	}
	u, f := v.actingUser(who)
	if f != nil {
		return f
	}
	if u == nil {
		return ErrUserNotFound
	}
	if stale(who, u) {
		return ErrAuthOldRevision
	}
	if class == policy.ClassUser || u.root {
		return nil
	}
	if action == policy.UserRead && subject == u.name || action == policy.RoleRead && subject != "" && u.has(subject) {
		return nil
	}
	return ErrPermissionDenied
}
