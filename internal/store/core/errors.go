package core

import "holdfast.dev/holdfast/internal/base/fault"

// Errors returned by this package. Where etcd has the same error, the reason is etcd's text without
// the "etcdserver: " prefix. Requests that the state machine rejects fail with the errors of
// packages state and mvcc.
var (
	ErrStopped            = fault.New(fault.Unavailable, "server stopped")
	ErrNoLeader           = fault.New(fault.Unavailable, "no leader")
	ErrLeaderChanged      = fault.New(fault.Unavailable, "leader changed")
	ErrNotLeader          = fault.New(fault.Conflict, "not leader")
	ErrTimeout            = fault.New(fault.Unavailable, "request timed out")
	ErrTimeoutLeaderFail  = fault.New(fault.Unavailable, "request timed out, possibly due to previous leader failure")
	ErrTimeoutConnection  = fault.New(fault.Unavailable, "request timed out, possibly due to connection lost")
	ErrTooLarge           = fault.New(fault.Invalid, "request is too large")
	ErrUnhealthy          = fault.New(fault.Unavailable, "unhealthy cluster")
	errStateCorrupt       = fault.New(fault.Unavailable, "the state of this member is corrupt; waiting for a snapshot from another member")
	ErrNotSupported       = fault.New(fault.Unsupported, "not supported by this build")
	ErrAuthFailed         = fault.New(fault.Invalid, "authentication failed, invalid user ID or password")
	ErrAuthNotEnabled     = fault.New(fault.Conflict, "authentication is not enabled")
	ErrInvalidToken       = fault.New(fault.Unauthenticated, "invalid auth token")
	ErrBadMemberURLs      = fault.New(fault.Invalid, "given member URLs are invalid")
	ErrLearnerNotReady    = fault.New(fault.Conflict, "can only promote a learner member which is in sync with leader")
	ErrBadTransferee      = fault.New(fault.Conflict, "bad leader transferee")
	ErrDowngradeTarget    = fault.New(fault.Invalid, "invalid downgrade target version")
	ErrDowngradeFormat    = fault.New(fault.Invalid, "wrong downgrade target version format")
	ErrNoDowngrade        = fault.New(fault.Conflict, "no inflight downgrade job")
	ErrAuditUnwritable    = fault.New(fault.Unavailable, "the audit log cannot be written")
	errRangeStreamOptions = fault.New(fault.Unsupported, "range stream does not support sorting or revision filters")
)
