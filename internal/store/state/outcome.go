package state

import (
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Entry is a committed log entry. Data is a batch produced by EncodeBatch, or empty for an entry
// that Raft wrote itself. For a configuration change, Conf holds the output of EncodeConf, and Data
// is ignored. Apply retains references to Data, so the caller must not modify it afterwards.
type Entry struct {
	Index, Term uint64
	Data        []byte
	Conf        []byte
}

// Outcome holds the results and effects of one call of Apply.
type Outcome struct {
	Applied uint64 // index of the last entry
	Time    int64  // latest time in any entry, in Unix milliseconds; never decreases
	Batches []AppliedBatch
	Confs   []AppliedConf
	Events  map[mvcc.SpaceID][]mvcc.RevisionEvents
	Effects Effects
}

// AppliedBatch holds the results of one batch, with one element of Results per request, in order. A
// batch that is dropped as a duplicate has no AppliedBatch.
type AppliedBatch struct {
	Index    uint64
	Proposal Proposal
	Results  []Result
}

// AppliedConf holds the result of one configuration change. If Err is set, Raft must apply an empty
// change instead.
type AppliedConf struct {
	Index    uint64
	Proposal Proposal // zero if Err is ErrDuplicate, because the caller already has its result
	Change   ConfChange
	Err      error
	Members  []Member // all members after the change, sorted by ID
}

// Effects lists the changes that other components of the member must react to. All slices are in
// log order.
type Effects struct {
	Leases       []LeaseEffect // leases that were granted, revoked or checkpointed
	AlarmsSet    []Alarm
	AlarmsUnset  []Alarm
	AuthRevision uint64                      // new auth revision, or 0 if unchanged
	AuthEnabled  *bool                       // set if user authentication was enabled or disabled
	LoggedOut    bool                        // authentication was disabled, which invalidates all logins before those in Logins
	Logins       []LoginEffect               // valid simple tokens
	Members      bool                        // the member list changed
	Removed      []uint64                    // members that were removed
	Revoked      []policy.Certificate        // certificates whose revocation record was written
	Imported     map[policy.Certificate]bool // the subset of Revoked that came from a bulk import
	Unrevoked    []policy.Certificate        // certificates whose revocation record was deleted
	Level        uint32                      // new feature level, or 0 if unchanged
	Compacted    []Compaction
	Sessions     []SessionEffect // sessions that were created or destroyed
	Refused      []Refusal       // commands rejected with ErrPoison, and skipped entries
}

// LeaseOp is the type of a lease change.
type LeaseOp uint8

// The types of lease changes.
const (
	LeaseGranted LeaseOp = iota + 1
	LeaseRevoked
	LeaseCheckpointed
)

// LeaseEffect describes one lease change. TTL is in seconds: the granted TTL for a grant, or the
// remaining TTL for a checkpoint.
type LeaseEffect struct {
	Op  LeaseOp
	ID  int64
	TTL int64
}

// Compaction reports that the revisions of a space below Revision are no longer readable.
type Compaction struct {
	Space    mvcc.SpaceID
	Revision int64
}
