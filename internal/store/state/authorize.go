package state

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Authorize is the choke point for rights: it returns nil if who may send r, and otherwise the fault that says why not. It
// checks all nested operations, also those of a branch that will not run. Core calls it before it proposes, and for a Txn that
// only reads; Apply checks again in log order. An error that is not a fault comes from the storage.
func (m *Machine) Authorize(who policy.Principal, r Request) error {
	a := authority{auth: m.auth.Load(), secure: m.Secure(), facts: m}
	return asError(a.request(&who, r))
}

// AuthorizeRead returns a fault unless who may read, watch and count the keys of span.
func (m *Machine) AuthorizeRead(who policy.Principal, space mvcc.SpaceID, span storage.Span) error {
	a := authority{auth: m.auth.Load()}
	return asError(a.keys(&who, space, span, wantRead), nil)
}

// AuthorizeControl returns a fault unless who may do an action that is not about keys.
func (m *Machine) AuthorizeControl(who policy.Principal, action policy.Action) error {
	return asError(m.auth.Load().control(&who, action, ""), nil)
}

// AuthorizeSubject is AuthorizeControl for an action on the user or role named subject. A user may
// read itself and its own roles.
func (m *Machine) AuthorizeSubject(who policy.Principal, action policy.Action, subject string) error {
	return asError(m.auth.Load().control(&who, action, subject), nil)
}

// AuthorizeLeaseKeys returns a fault unless who may list the keys attached to a lease: that needs the right to read each of them.
func (m *Machine) AuthorizeLeaseKeys(who policy.Principal, id int64) error {
	a := authority{auth: m.auth.Load(), facts: m}
	if f := a.auth.control(&who, policy.LeaseRead, ""); f != nil {
		return f
	}
	return asError(a.attached(&who, id, wantRead))
}

// AuthorizeLeaseRenewal returns a fault unless who may keep a lease alive: a caller that may not write the keys attached to it
// must not decide how long they live.
func (m *Machine) AuthorizeLeaseRenewal(who policy.Principal, id int64) error {
	a := authority{auth: m.auth.Load(), facts: m}
	if f := a.auth.control(&who, policy.LeaseRenew, ""); f != nil {
		return f
	}
	return asError(a.attached(&who, id, wantWrite))
}

// asError returns the storage's error or else the fault. A nil *fault.Error must not become a non-nil error.
func asError(f *fault.Error, err error) error {
	if err != nil {
		return err
	}
	if f != nil {
		return f
	}
	return nil
}

// facts are the stored data that rights depend on beside the user store. The machine reads them from the published state, an
// application from the batch that it builds.
type facts interface {
	leaseKeys(id int64) ([][]byte, error)         // the keys attached to a lease
	catalogRow(key []byte) (mvcc.KV, bool, error) // a row of the catalog, to learn which node it belongs to
}

func (m *Machine) leaseKeys(id int64) ([][]byte, error) {
	return m.spaces[mvcc.SpaceEtcd].LeaseKeys(m.engine, id)
}

// authority holds everything that a decision about rights depends on.
type authority struct {
	auth   *AuthView
	secure bool
	facts  facts
}

// request is the choke point. The method authorize of each request checks the rights that it needs.
func (a *authority) request(who *policy.Principal, r Request) (*fault.Error, error) {
	if r == nil || who.Kind() == policy.Nobody {
		return ErrPermissionDenied, nil
	}
	return r.authorize(*a, *who) // by value: pointers would move both to the heap
}

// adminOrMember allows only admins and members, for the spaces that clients do not see.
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

// keys decides about the keys of span in any space.
func (a *authority) keys(who *policy.Principal, space mvcc.SpaceID, span storage.Span, want right) *fault.Error {
	if who.Kind() == policy.Nobody {
		return ErrPermissionDenied
	}
	if space == mvcc.SpaceEtcd {
		return a.auth.keys(who, span, want)
	}
	return adminOrMember(who)
}

// key decides about one key. It builds a span only if one is needed.
func (a *authority) key(who *policy.Principal, space mvcc.SpaceID, key []byte, want right) *fault.Error {
	if space == mvcc.SpaceEtcd && a.auth.enabled && !who.IsAdmin() {
		return a.auth.keys(who, storage.KeySpan(key), want)
	}
	return a.keys(who, space, storage.Span{Start: key}, want)
}

// attached decides about every key attached to a lease.
func (a *authority) attached(who *policy.Principal, lease int64, want right) (*fault.Error, error) {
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

// stale reports whether the token of who is older than the user's password, or older than the user: it may have been deleted and
// created again.
func stale(who *policy.Principal, u *user) bool { return who.UserRevision() < u.since }

// control decides about an action that is not about keys.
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
