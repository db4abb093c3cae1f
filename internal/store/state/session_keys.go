package state

import (
	"sort"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/ordered"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// The end of a session releases or deletes the keys that it holds. A subject therefore needs the
// permission to write those keys, as for a lease. ACL tokens keep Consul's rules.

// errHeldKey does not name the key, which belongs to another application.
var errHeldKey = ErrPermissionDenied.WithHint("the session holds a key that the subject may not write")

// guardsHeldKeys reports whether who needs a permission on the keys that a session holds.
func (a *authorizer) guardsHeldKeys(who *policy.Principal) bool {
	return a.level >= SubjectConsulLevel && a.view.ActsAsSubject(who)
}

func (a *authorizer) writesConsulKey(who *policy.Principal, name string, prefix bool) bool {
	return policy.Decide(&a.view, who, policy.Write, &policy.Resource{Space: policy.Key, Name: name, Prefix: prefix}).Allowed
}

// heldKeys authorizes op for the keys of the session that op names. A renewal is authorized like
// the destruction of the session.
func (a *authorizer) heldKeys(who *policy.Principal, op *catalog.Op) (*fault.Error, error) {
	var session string
	switch op.Verb {
	case catalog.SessionDestroy:
		session = op.Session.ID
	case catalog.KVLock: // A key of another subject would keep the owner from renewing the session.
		session = op.Pair.Session
	}
	if session == "" || !a.guardsHeldKeys(who) {
		return nil, nil
	}

	for from := ""; ; {
		key, ok, err := catalog.NextHeldKey(a.facts, session, from)
		if err != nil || !ok {
			return nil, err
		}
		if !a.writesConsulKey(who, key, false) {
			return withMissing(errHeldKey, policy.Write, policy.Key, quoteDenied(key)), nil
		}

		// Skip the shortest prefix of key that is writable as a whole, so that the cost grows with
		// the number of rules instead of the number of keys.
		n := sort.Search(len(key)+1, func(n int) bool { return a.writesConsulKey(who, key[:n], true) })
		if n > len(key) {
			from = key + "\x00"
			continue
		}
		end := ordered.PrefixEnd([]byte(key[:n]))
		if end == nil {
			return nil, nil
		}
		from = string(end)
	}
}

// keyGuard returns catalog.Batch.Guard for the caller of the current request.
func (a *application) keyGuard() catalog.KeyGuard {
	if authz := a.authorizer(); !authz.guardsHeldKeys(a.who) {
		return nil
	}
	return a
}

// MayFree implements catalog.KeyGuard.
func (a *application) MayFree(key string) bool {
	authz := a.authorizer()
	return authz.writesConsulKey(a.who, key, false)
}
