package state

import (
	"strconv"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Permission errors for Consul's spaces.
var (
	ErrAgentOwnNode = ErrPermissionDenied.WithHint("an agent certificate may register, update and remove only the node with the same name " +
		"and that node's services, checks and sessions; use an admin certificate for other nodes")
	ErrNoConsulAccess = ErrPermissionDenied.WithHint("this certificate has no access to Consul's catalog and KV store; " +
		"an admin can grant access with `holdfast access add`")
	// ErrTokenNotFound is returned for an ACL token that does not exist or has expired. Consul's
	// clients match on its reason and discard the token, so an outage must never cause this error.
	ErrTokenNotFound = fault.New(fault.Unauthenticated, "ACL not found")
)

// Denial returns the error for a request that policy.Decide has denied with the decision d. If r
// has a key or a name, the audit note of the error contains it.
func Denial(v *policy.View, who *policy.Principal, verb policy.Verb, r *policy.Resource, d policy.Decision) *fault.Error {
	f := denialReason(v, who, verb, r, d)
	switch {
	case r.Space == policy.EtcdKey && (r.OneKey || storage.Span(r.Span).SingleKey()):
		return withMissing(f, verb, r.Space, quoteDenied(r.Span.Start))
	case r.Space == policy.EtcdKey:
		return withMissing(f, verb, r.Space, quoteDenied(r.Span.Start)+" to "+quoteDenied(r.Span.End))
	case r.Space.HasNames() && (r.Name != "" || r.Prefix):
		return withMissing(f, verb, r.Space, quoteDenied(r.Name))
	}
	return f
}

// withMissing returns f with an audit note that names the missing permission.
func withMissing(f *fault.Error, verb policy.Verb, space policy.Space, quoted string) *fault.Error {
	return f.WithAuditNote("lacks permission '" + space.String() + ":" + verb.String() + "' on " + quoted)
}

// withConsulKey names a key in a denial that did not depend on the key. f may be nil.
func withConsulKey(f *fault.Error, verb policy.Verb, key string) *fault.Error {
	if f == nil || f.AuditNote() != "" {
		return f
	}
	return withMissing(f, verb, policy.Key, quoteDenied(key))
}

// maxDeniedBytes is the number of bytes of a key that an audit note includes.
const maxDeniedBytes = 128

// quoteDenied returns ASCII, so that the result does not depend on the Unicode tables of a build.
func quoteDenied[T string | []byte](key T) string {
	if len(key) > maxDeniedBytes {
		return strconv.QuoteToASCII(string(key[:maxDeniedBytes])) + "..."
	}
	return strconv.QuoteToASCII(string(key))
}

// withoutHintedKey removes the key from the hint of a denial, and keeps it in the audit note. The
// keys of a lease may belong to another application.
func withoutHintedKey(f *fault.Error) *fault.Error {
	if f.Hint == "" {
		return f
	}
	return f.WithHint("the caller lacks a permission on a key that is attached to the lease").WithAuditNote(f.AuditNote())
}

func denialReason(v *policy.View, who *policy.Principal, verb policy.Verb, r *policy.Resource, d policy.Decision) *fault.Error {
	switch d.Basis {
	case policy.NoUser:
		return fault.ErrUserEmpty
	case policy.UnknownUser:
		return ErrUserNotFound
	case policy.StaleRevision:
		return ErrAuthOldRevision
	case policy.UnknownToken:
		return ErrTokenNotFound
	case policy.OtherNode:
		return ErrAgentOwnNode
	}
	switch {
	case who.ACL() != policy.ACLOff:
		return tokenDenial(who.Token(), verb, r)
	case r.Space != policy.Internal && v.Subject(who) != nil:
		return ErrPermissionDenied.WithHint("subject '%s' lacks permission %s", who.Name(), policy.Permission(verb, r))
	case r.Space.IsConsul():
		return ErrNoConsulAccess
	}
	return ErrPermissionDenied
}

// tokenDenial returns an error whose hint is Consul's text for a missing permission.
func tokenDenial(accessor string, verb policy.Verb, r *policy.Resource) *fault.Error {
	permission := policy.Permission(verb, r)
	if need, space := r.Action.UnderACLs(); r.Space == policy.Control && space != policy.NoSpace {
		permission = policy.Permission(need, &policy.Resource{Space: space})
	}
	if accessor == access.AnonymousID {
		return ErrPermissionDenied.WithHint("anonymous token lacks permission %s. The anonymous token is used implicitly when a request does not specify a token.", permission)
	}
	return ErrPermissionDenied.WithHint("token with AccessorID '%s' lacks permission %s", accessor, permission)
}
