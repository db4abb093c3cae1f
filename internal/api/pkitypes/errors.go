package pkitypes

import (
	"holdfast.dev/holdfast/internal/base/fault"
)

// ErrTakenOver is returned to certificate holders after a failover. The error kind causes clients
// to try another address.
var ErrTakenOver = fault.New(fault.Unavailable, "another cluster has taken over from this cluster")

// General errors of the CA.
var (
	ErrNoAuthority = fault.New(fault.Unsupported, "this cluster has no built-in certificate authority")
	ErrBadToken    = fault.New(fault.Denied, "the join token is unknown, used up or expired")
	ErrBadRequest  = fault.New(fault.Invalid, "malformed request")
)

// Refusals of a host that has proved a join secret.
var (
	ErrSecretRevoked = fault.New(fault.Denied, "the join secret has been revoked")
	ErrMemberDenied  = fault.New(fault.Denied, "an admin removed this member")
	ErrPlaceTaken    = fault.New(fault.Conflict, "a reachable member has this name or address")
)

// ErrSecretNotNew is returned for a rotation to a join secret that is already in use or revoked.
var ErrSecretNotNew = fault.New(fault.Conflict, "the cluster has already used this join secret")

// ErrKeyCompromised is returned for a request that contains, or is signed with, a compromised key.
var ErrKeyCompromised = fault.New(fault.Denied, "the key was revoked as compromised")

// ErrKeyRetired is returned to a host that polls the CRL of a key whose rotation has finished.
var ErrKeyRetired = fault.New(fault.NotFound, "the key of the CA has been retired, so its CRL is no longer updated")

// ErrNoCRL is returned for a CA that has not signed a CRL yet.
var ErrNoCRL = fault.New(fault.Unavailable, "the CA has no CRL yet")

// Errors related to EST.
var (
	ErrESTOff       = fault.New(fault.NotFound, "EST is not enabled at this URL")
	ErrNoCredential = fault.New(fault.Unauthenticated, "the request has neither a request token nor a client certificate")
)

// Errors related to grants.
var (
	ErrNoGrant      = fault.New(fault.Denied, "the request token is unknown, used up, expired or revoked")
	ErrNoSuchGrant  = fault.New(fault.NotFound, "there is no such grant")
	ErrGrantExists  = fault.New(fault.Conflict, "the client already has a grant for this CA")
	ErrGrantRevoked = fault.New(fault.Denied, "the grant for this certificate has been revoked")
)

// ErrNoSuchToken is returned for the ID of a join token that does not exist.
var ErrNoSuchToken = fault.New(fault.NotFound, "there is no such join token")

// ErrCiphertext is returned for a KMS ciphertext that cannot be decrypted.
var ErrCiphertext = fault.New(fault.Invalid, "the ciphertext cannot be decrypted").
	WithHint("check that the ciphertext has not been modified or truncated, and that it was encrypted with this key in this cluster")

// Errors related to named CAs.
var (
	ErrNoSuchAuthority     = fault.New(fault.NotFound, "there is no CA with that name")
	ErrNotExisting         = fault.New(fault.Conflict, "the existing certificate does not satisfy the request")
	ErrAuthorityExists     = fault.New(fault.Conflict, "a CA with that name already exists")
	ErrAwaitingCertificate = fault.New(fault.Conflict, "the CA has no certificate yet")
	ErrMembersOnly         = fault.New(fault.Denied, "member certificates are issued only when a member joins")
	ErrDisabled            = fault.New(fault.Denied, "the CA is disabled and no longer issues certificates")
	ErrConcurrentChange    = fault.New(fault.Unavailable, "the CA was modified concurrently; try again")
	ErrServicesRootInvalid = fault.New(fault.Conflict, "the services root is not valid at this time")
	ErrCopiesRemain        = fault.New(fault.Conflict, "some hosts do not have the current ca.pem yet")
	ErrPolicyConflict      = fault.New(fault.Conflict, "the CA has been modified since it was read")
)

// Errors related to renewals.
var (
	ErrUnknownIssuer  = fault.New(fault.Denied, "the certificate was not issued by a CA of this cluster")
	ErrRenewRevoked   = fault.New(fault.Denied, "the certificate is revoked, or one that it was renewed from or to")
	ErrStaleNonce     = fault.New(fault.Denied, "the renewal nonce is invalid or has expired")
	ErrRenewsTooOften = fault.New(fault.Exhausted, "the certificate has been renewed too many times")
)

// Errors related to revocations.
var (
	ErrNoSuchCertificate = fault.New(fault.NotFound, "the CA has not issued this certificate")
	ErrLastAdmin         = fault.New(fault.Conflict, "cannot revoke the last valid admin certificate")
	ErrQuorum            = fault.New(fault.Conflict, "revoking this certificate would break quorum")
)

// Errors related to CA rotation. Clients match on the reason of ErrRotating.
var (
	ErrRotating    = fault.New(fault.Conflict, "the authority is being replaced already")
	ErrNotRotating = fault.New(fault.Conflict, "this step is not valid in the current phase of the rotation")
	ErrNoRootKey   = fault.New(fault.Conflict, "this member does not have the root key")
)

// ErrSecretRotating is returned while some stored secrets are still encrypted with a previous
// cluster secret.
var ErrSecretRotating = fault.New(fault.Conflict, "the cluster secret is being replaced already")

// ErrNotManager is returned to a caller that is not a manager of the Docker swarm.
var ErrNotManager = fault.New(fault.Denied, "only a swarm manager may request certificates for the swarm's nodes")

// ErrSecretSigns is returned for a revocation after which the join secret could still sign backups.
var ErrSecretSigns = fault.New(fault.Conflict, "the join secret was NOT revoked, because the backup signing key is derived from it").
	WithHint("run `holdfast rotate backup`, store the new recovery code offline, and repeat this command")
