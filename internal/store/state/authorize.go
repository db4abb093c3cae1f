package state

import (
	"sort"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/ordered"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Authorize returns a fault if the principal is not allowed to send r. It determines the resources
// of the request, and policy.Decide decides each of them. All nested operations are checked,
// including operations in a branch that will not run. Package core calls Authorize before proposing
// a request or running a read-only Txn. Apply repeats the check in log order. An error that is not a
// fault is a storage error.
func (m *Machine) Authorize(who policy.Principal, r Request) error {
	a := m.authorizer()
	a.secure = m.Secure()
	return asError(a.request(&who, r))
}

// AuthorizeRead returns a fault unless who may read, watch and count the keys in span.
func (m *Machine) AuthorizeRead(who policy.Principal, space mvcc.SpaceID, span storage.Span) error {
	a := m.authorizer()
	return asError(a.keys(&who, space, span, policy.Read), nil)
}

// AuthorizePrefix returns a fault unless who may read every key with a prefix in SpaceEtcd or
// SpaceConsulKV. A token also needs the list permission, which enable_key_list_policy may require.
func (m *Machine) AuthorizePrefix(who policy.Principal, space mvcc.SpaceID, prefix string) error {
	if space != mvcc.SpaceConsulKV {
		return m.AuthorizeRead(who, space, PrefixSpan(prefix))
	}
	err := m.AuthorizeResource(who, policy.Read, policy.Resource{Space: policy.Key, Name: prefix, Prefix: true})
	if err != nil || who.ACL() == policy.ACLOff {
		return err
	}
	return m.AuthorizeResource(who, policy.List, policy.Resource{Space: policy.Key, Name: prefix})
}

// PrefixSpan returns the keys with a prefix, as etcd's clients and permissions describe them.
func PrefixSpan(prefix string) storage.Span {
	if prefix == "" {
		return storage.Span{Start: []byte{0}}
	}
	return storage.PrefixSpan([]byte(prefix))
}

// AuthorizeControl returns a fault unless who may perform an action that does not concern keys.
func (m *Machine) AuthorizeControl(who policy.Principal, action policy.Action) error {
	return m.AuthorizeSubject(who, action, "")
}

// AuthorizeSubject is like AuthorizeControl, but for an action on the user or role named subject.
// Users may read their own user record and roles.
func (m *Machine) AuthorizeSubject(who policy.Principal, action policy.Action, subject string) error {
	a := m.authorizer()
	return asError(a.check(&who, policy.Do, &policy.Resource{Space: policy.Control, Action: action, Name: subject}), nil)
}

// AuthorizeLeaseKeys returns a fault unless who may list the keys attached to a lease, which
// requires read permission on each key.
func (m *Machine) AuthorizeLeaseKeys(who policy.Principal, id int64) error {
	a := m.authorizer()
	if f := a.control(&who, policy.LeaseRead); f != nil {
		return f
	}
	return asError(a.attached(&who, id, policy.Read))
}

// AuthorizeLeaseRenewal returns a fault if the principal may not renew a lease. Renewal extends the
// lifetime of the attached keys and therefore requires write permission on those keys.
func (m *Machine) AuthorizeLeaseRenewal(who policy.Principal, id int64) error {
	a := m.authorizer()
	if f := a.control(&who, policy.LeaseRenew); f != nil {
		return f
	}
	return asError(a.attached(&who, id, policy.Write))
}

// PolicyView returns the current input of policy.Decide. Its time is 0, because the machine has no
// clock. Package core checks the expiry of tokens before it asks for a decision.
func (m *Machine) PolicyView() policy.View {
	return policy.View{Users: m.auth.Load(), Grants: m.access.Load()}
}

// ReadPermissions identifies the state of the permissions that apply to etcd keys. If the value is
// the same before and after a read, those permissions did not change during the read.
type ReadPermissions struct {
	users    *AuthView
	subjects uint64
}

// ReadPermissions returns the current ReadPermissions.
func (m *Machine) ReadPermissions() ReadPermissions {
	return ReadPermissions{m.auth.Load(), m.access.Load().SubjectChanges()}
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

// authzData provides the stored data, other than permissions, that permission checks depend on. The
// Machine implementation reads the published state, and the application implementation reads the
// batch being built.
type authzData interface {
	catalog.RowReader
	catalog.RowSeeker
	eachLeaseKey(id int64, f func(key []byte) error) error // see mvcc.Space.EachLeaseKey
}

func (m *Machine) eachLeaseKey(id int64, f func(key []byte) error) error {
	return m.spaces[mvcc.SpaceEtcd].EachLeaseKey(m.engine, id, f)
}

// authorizer holds the inputs of a permission check.
type authorizer struct {
	view   policy.View
	secure bool
	level  uint32 // the cluster's feature level
	facts  authzData
}

func (m *Machine) authorizer() authorizer {
	return authorizer{view: m.PolicyView(), level: m.FeatureLevel(), facts: m}
}

func (a *application) authorizer() authorizer {
	level := a.cluster.level
	view := policy.View{Users: a.auth, Grants: a.access, Now: a.clock.time, ExactSpelling: level < SubjectConsulLevel}
	return authorizer{view: view, secure: a.cluster.secure, level: level, facts: a}
}

// request delegates to the authorize method of the request.
func (a *authorizer) request(who *policy.Principal, r Request) (*fault.Error, error) {
	if r == nil || who.Kind() == policy.Nobody {
		return ErrPermissionDenied, nil
	}
	return r.authorize(*a, *who) // passed by value, because pointers would escape to the heap
}

// check returns a fault unless policy.Decide allows the request.
func (a *authorizer) check(who *policy.Principal, verb policy.Verb, r *policy.Resource) *fault.Error {
	d := policy.Decide(&a.view, who, verb, r)
	if d.Allowed {
		return nil
	}
	return Denial(&a.view, who, verb, r, d)
}

// control authorizes an action that does not concern keys.
func (a *authorizer) control(who *policy.Principal, action policy.Action) *fault.Error {
	return a.check(who, policy.Do, &policy.Resource{Space: policy.Control, Action: action})
}

// internal authorizes direct access to the spaces that are hidden from clients.
func (a *authorizer) internal(who *policy.Principal) *fault.Error {
	return a.check(who, policy.Write, &policy.Resource{Space: policy.Internal})
}

// systemOnly restricts a command to the background work of members. No permission can grant such a
// command.
func systemOnly(who *policy.Principal) *fault.Error {
	if who.Kind() == policy.System {
		return nil
	}
	return ErrPermissionDenied
}

// keys authorizes access to a key range in any space.
func (a *authorizer) keys(who *policy.Principal, space mvcc.SpaceID, span storage.Span, verb policy.Verb) *fault.Error {
	if space != mvcc.SpaceEtcd {
		return a.internal(who)
	}
	return a.check(who, verb, &policy.Resource{Space: policy.EtcdKey, Span: policy.Span(span)})
}

// key authorizes access to one key.
func (a *authorizer) key(who *policy.Principal, space mvcc.SpaceID, key []byte, verb policy.Verb) *fault.Error {
	if space != mvcc.SpaceEtcd {
		return a.internal(who)
	}
	return a.check(who, verb, &policy.Resource{Space: policy.EtcdKey, Span: policy.Span{Start: key}, OneKey: true})
}

// attached authorizes access to all keys attached to a lease.
func (a *authorizer) attached(who *policy.Principal, lease int64, verb policy.Verb) (*fault.Error, error) {
	if a.view.Unrestricted(who) {
		return nil, nil
	}
	return a.eachAttached(*who, lease, verb)
}

// eachAttached takes its inputs by value, so that they escape to the heap only if keys are checked.
func (a authorizer) eachAttached(who policy.Principal, lease int64, verb policy.Verb) (denied *fault.Error, err error) {
	const skipEvery = 4 // a seek costs more than the checks of a small lease
	checked := 0
	err = a.facts.eachLeaseKey(lease, func(key []byte) error {
		denied = a.key(&who, mvcc.SpaceEtcd, key, verb)
		if checked++; denied == nil && checked%skipEvery == 0 {
			return a.skipPermitted(&who, key, verb)
		}
		return asError(denied, nil)
	})
	if denied != nil {
		return withoutHintedKey(denied), nil
	}
	return nil, err
}

// skipPermitted finds the shortest prefix of key under which who may access all later keys, and
// returns the mvcc.SkipTo for those keys, or nil. The check of a lease therefore grows with the number
// of permissions instead of the number of keys.
func (a *authorizer) skipPermitted(who *policy.Principal, key []byte, verb policy.Verb) error {
	n := sort.Search(len(key), func(n int) bool {
		rest := policy.Span{Start: key, End: ordered.PrefixEnd(key[:n])}
		return policy.Decide(&a.view, who, verb, &policy.Resource{Space: policy.EtcdKey, Span: rest}).Allowed
	})
	if n == len(key) {
		return nil
	}
	return &mvcc.SkipTo{Key: ordered.PrefixEnd(key[:n])}
}
