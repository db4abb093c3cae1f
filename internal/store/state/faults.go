package state

import "holdfast.dev/holdfast/internal/base/fault"

// Request errors. Where etcd has the same error, the reason is etcd's text without the "etcdserver:
// " prefix.
var (
	ErrEmptyKey      = fault.New(fault.Invalid, "key is not provided")
	ErrKeyNotFound   = fault.New(fault.Invalid, "key not found")
	ErrValueProvided = fault.New(fault.Invalid, "value is provided")
	ErrLeaseProvided = fault.New(fault.Invalid, "lease is provided")
	ErrTooManyOps    = fault.New(fault.Invalid, "too many operations in txn request")
	ErrDuplicateKey  = fault.New(fault.Invalid, "duplicate key given in txn request")
	ErrInvalidSort   = fault.New(fault.Invalid, "invalid sort option")
	ErrLeaseTTL      = fault.New(fault.OutOfRange, "too large lease TTL")
	ErrNoSpace       = fault.New(fault.Exhausted, "database space exceeded")
	ErrCorrupt       = fault.New(fault.Corrupt, "corrupt cluster")

	// ErrReadTooMuch is returned for a request that would read more than MaxTxnRead.
	ErrReadTooMuch = fault.New(fault.Invalid, "request is too large").WithHint("the response would be too large; request less data at a time")
	// ErrEntryReadTooMuch is returned when the other requests in the same entry leave too little of
	// MaxEntryRead for a request.
	ErrEntryReadTooMuch = fault.New(fault.Exhausted, "too many requests")

	ErrUnknownSpace = fault.New(fault.Invalid, "unknown space")
	ErrMalformed    = fault.New(fault.Invalid, "malformed request")
	ErrFeatureLevel = fault.New(fault.Unsupported, "request needs a higher feature level than the cluster has")
	ErrLevelLocked  = fault.New(fault.Conflict, "feature level is not above the current level, or a member does not support it")
	ErrRevoked      = fault.New(fault.Denied, "certificate is revoked")
)

// Auth store errors.
var (
	ErrPermissionDenied     = fault.New(fault.Denied, "permission denied")
	ErrRoleEmpty            = fault.New(fault.Invalid, "role name is empty")
	ErrAuthOldRevision      = fault.New(fault.Invalid, "revision of auth store is old")
	ErrInvalidAuthMgmt      = fault.New(fault.Invalid, "invalid auth management")
	ErrPermissionNotGiven   = fault.New(fault.Invalid, "permission not given")
	ErrRootUserNotExist     = fault.New(fault.Conflict, "root user does not exist")
	ErrRootRoleNotExist     = fault.New(fault.Conflict, "root user does not have root role")
	ErrUserAlreadyExist     = fault.New(fault.Conflict, "user name already exists")
	ErrUserNotFound         = fault.New(fault.Conflict, "user name not found")
	ErrRoleAlreadyExist     = fault.New(fault.Conflict, "role name already exists")
	ErrRoleNotFound         = fault.New(fault.Conflict, "role name not found")
	ErrRoleNotGranted       = fault.New(fault.Conflict, "role is not granted to the user")
	ErrPermissionNotGranted = fault.New(fault.Conflict, "permission is not granted to the role")
)

// Membership change errors.
var (
	ErrMemberExists     = fault.New(fault.Conflict, "member ID already exist")
	ErrMemberNotFound   = fault.New(fault.NotFound, "member not found")
	ErrMemberRemoved    = fault.New(fault.NotFound, "member ID was removed and cannot return")
	ErrPeerURLExists    = fault.New(fault.Conflict, "Peer URLs already exists")
	ErrNotLearner       = fault.New(fault.Conflict, "can only promote a learner member")
	ErrTooManyLearners  = fault.New(fault.Conflict, "too many learner members in cluster")
	ErrNotEnoughStarted = fault.New(fault.Conflict, "re-configuration failed due to not enough started members")
	ErrLastVoter        = fault.New(fault.Conflict, "the last voting member cannot be removed")
	ErrInvalidMember    = fault.New(fault.Invalid, "given member URLs are invalid")
	ErrDuplicate        = fault.New(fault.Conflict, "proposal was already applied")
)
