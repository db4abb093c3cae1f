package state

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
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

// Denial returns the error for a request that policy.Decide has denied with the decision d.
func Denial(v *policy.View, who *policy.Principal, verb policy.Verb, r *policy.Resource, d policy.Decision) *fault.Error {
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
