package state

import (
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Entry is one committed entry of the log. Data is a batch made by EncodeBatch, or empty for an entry that raft itself wrote. For a
// configuration change Conf holds the bytes from EncodeConf, and Data is ignored. Apply keeps references to Data: it must not be
// changed afterwards.
type Entry struct {
	Index, Term uint64
	Data        []byte
	Conf        []byte
}

// Outcome holds the results and effects of one call of Apply.
type Outcome struct {
	Applied uint64 // index of the last entry
	Time    int64  // the newest time that an entry carried, unix milliseconds; it never decreases
	Batches []AppliedBatch
	Confs   []AppliedConf
	Events  map[mvcc.SpaceID][]mvcc.RevisionEvents
	Effects Effects
}

// AppliedBatch answers one batch; Results has one element for each of its requests, in order. A dropped duplicate has no
// AppliedBatch.
type AppliedBatch struct {
	Index    uint64
	Proposal Proposal
	Results  []Result
}

// AppliedConf answers one configuration change. If Err is set, raft has to apply an empty change instead.
type AppliedConf struct {
	Index    uint64
	Proposal Proposal // zero if Err is ErrDuplicate: the caller was answered the first time
	Change   ConfChange
	Err      error
	Members  []Member // all members after the change, ascending by ID
}

// Effects are the changes that other parts of the member have to react to. All slices are in the order of the log.
type Effects struct {
	Leases       []LeaseEffect // granted, revoked, checkpointed
	AlarmsSet    []Alarm
	AlarmsUnset  []Alarm
	AuthRevision uint64                      // of the user store, when it changed; otherwise 0
	AuthEnabled  *bool                       // set when user authentication was switched
	LoggedOut    bool                        // user authentication was turned off: every login before Logins has ended
	Logins       []LoginEffect               // simple tokens that are valid
	Members      bool                        // some member's row changed
	Removed      []uint64                    // members that were removed
	Revoked      []policy.Certificate        // certificates whose revocation was written
	Imported     map[policy.Certificate]bool // those of Revoked that an import has brought in bulk
	Unrevoked    []policy.Certificate        // certificates whose revocation was deleted
	Level        uint32                      // the new feature level, when it was raised; otherwise 0
	Compacted    []Compaction
	Sessions     []SessionEffect // begun, ended
	Refused      []Refusal       // commands with ErrPoison, entries that were skipped
}

// LeaseOp is what happened to a lease.
type LeaseOp uint8

// What can happen to a lease.
const (
	LeaseGranted LeaseOp = iota + 1
	LeaseRevoked
	LeaseCheckpointed
)

// LeaseEffect is one change of a lease. TTL is in seconds: what was granted, or what remains at a checkpoint.
type LeaseEffect struct {
	Op  LeaseOp
	ID  int64
	TTL int64
}

// Compaction says that a space is unreadable below Revision.
type Compaction struct {
	Space    mvcc.SpaceID
	Revision int64
}
