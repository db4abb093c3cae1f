package pkitypes

import (
	"holdfast.dev/holdfast/internal/base/fault"
)

// ErrTakenOver is the answer to holders after a failover. Its kind makes clients try another address.
var ErrTakenOver = fault.New(fault.Unavailable, "another cluster has taken over from this cluster")

// The errors of the authority.
var (
	ErrNoAuthority = fault.New(fault.Unsupported, "this cluster has no certificate authority of its own")
	ErrBadToken    = fault.New(fault.Denied, "the join token is unknown, used up or expired")
	ErrBadRequest  = fault.New(fault.Invalid, "malformed request")
)

// ErrKeyCompromised is returned for a request that has, or is signed with, a compromised key.
var ErrKeyCompromised = fault.New(fault.Denied, "the key was revoked as compromised")

// ErrNoList is returned for an authority without a revocation list.
var ErrNoList = fault.New(fault.Unavailable, "the authority has no revocation list yet")

// The errors of EST.
var (
	ErrESTOff   = fault.New(fault.NotFound, "there is no EST server here")
	ErrNoHolder = fault.New(fault.Unauthenticated, "the request shows neither a request token nor a client certificate")
)

// The errors of grants.
var (
	ErrNoGrant      = fault.New(fault.Denied, "the request token is unknown, used up, expired or revoked")
	ErrNoSuchGrant  = fault.New(fault.NotFound, "there is no such grant")
	ErrGrantExists  = fault.New(fault.Conflict, "there is a grant for that client and this authority")
	ErrGrantRevoked = fault.New(fault.Denied, "the right to have such certificates was revoked")
)

// ErrNoSuchToken is returned for the ID of a join token that does not exist.
var ErrNoSuchToken = fault.New(fault.NotFound, "there is no such join token")

// ErrCiphertext is returned for a KMS ciphertext that cannot be decrypted.
var ErrCiphertext = fault.New(fault.Invalid, "the ciphertext does not verify").
	WithHint("it was changed or cut short, or it is from another key or another cluster")

// The errors of named authorities.
var (
	ErrNoSuchAuthority = fault.New(fault.NotFound, "there is no authority of that name")
	ErrAuthorityExists = fault.New(fault.Conflict, "an authority of that name exists")
	ErrWaiting         = fault.New(fault.Conflict, "the authority has no certificate yet")
	ErrMembersOnly     = fault.New(fault.Denied, "certificates of members are issued by joining")
	ErrEnded           = fault.New(fault.Denied, "the authority has ended, and signs nothing any more")
	ErrMoved           = fault.New(fault.Unavailable, "the authority changed meanwhile; try again")
	ErrPolicyMoved     = fault.New(fault.Conflict, "somebody else has changed the authority meanwhile")
)

// The errors of renewals.
var (
	ErrForeign        = fault.New(fault.Denied, "no authority of this cluster has issued that certificate")
	ErrRenewRevoked   = fault.New(fault.Denied, "the certificate is revoked, or one that it was renewed from or to")
	ErrStaleNonce     = fault.New(fault.Denied, "the renewal does not have a fresh nonce of a member")
	ErrRenewsTooOften = fault.New(fault.Exhausted, "the certificate is renewed too often")
)

// The errors of revocations.
var (
	ErrNoSuchCertificate = fault.New(fault.NotFound, "the authority issued no such certificate")
	ErrLastAdmin         = fault.New(fault.Conflict, "no admin would be left")
	ErrMajority          = fault.New(fault.Conflict, "too few members would be left to agree on anything")
)

// The errors of replacing the authority.
var (
	ErrRotating    = fault.New(fault.Conflict, "the authority is being replaced already")
	ErrNotRotating = fault.New(fault.Conflict, "this step does not come now")
	ErrNoRootKey   = fault.New(fault.Conflict, "this member does not have the root's key")
)

// ErrSecretMoves is returned while the state has secrets that are sealed under a former cluster secret.
var ErrSecretMoves = fault.New(fault.Conflict, "the cluster secret is being replaced already")

// ErrNotManager is returned to a caller that is not a manager of the Docker swarm.
var ErrNotManager = fault.New(fault.Denied, "only a manager of the swarm may have its nodes certified")
