package admintypes

import (
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

// ErrUndoEncrypted means that the encryption configuration lacks the key of a value in an UndoPage.
var ErrUndoEncrypted = fault.New(fault.Conflict, "a value cannot be decrypted")

// Limits of an UndoWrite.
const (
	MaxUndoChanges = 512
	MaxUndoBytes   = 5 << 20 // of keys and values
	MaxUndoParts   = 1 << 16
)

// UndoScope selects the keys of a request. The caller must be allowed to read all of them.
type UndoScope struct {
	Keyspace string `json:"keyspace,omitempty"` // etcd or consul-kv; the default is etcd, except on Consul servers
	Prefix   []byte `json:"prefix,omitempty"`
	Exact    bool   `json:"exact,omitempty"` // selects only the key that equals Prefix
}

// UndoActions says what an undo does besides bringing back deleted keys.
type UndoActions struct {
	RevertChanged bool `json:"revertChanged,omitempty"`
	DeleteCreated bool `json:"deleteCreated,omitempty"`
}

// UndoTarget is a point in time, given as a time or as a revision of the keyspace.
type UndoTarget struct {
	UndoScope
	Time     time.Time `json:"time,omitzero"`
	Revision int64     `json:"revision,omitempty"`
	// Actions determines which changes around Time affect the undo.
	Actions *UndoActions `json:"actions,omitempty"`
}

// UndoPoint locates an UndoTarget in the history of a keyspace.
type UndoPoint struct {
	Cluster  string `json:"cluster"`
	Keyspace string `json:"keyspace"`
	Other    string `json:"other,omitempty"` // the cluster's other keyspace, if it has two

	Revision int64     `json:"revision"`      // 0 if the history cannot tell the state at the target
	Time     time.Time `json:"time,omitzero"` // when the keyspace had Revision; never later than the target
	Current  int64     `json:"current"`       // the latest revision

	// Between is set if Revision is 0 because the history's times are too coarse for the target.
	Between *UndoInterval `json:"between,omitempty"`
}

// UndoInterval is a period around a target in which the selected keys changed at unknown times.
type UndoInterval struct {
	Before UndoMoment `json:"before"`
	After  UndoMoment `json:"after"`
}

// UndoMoment is a revision, and a time at which the keyspace had it.
type UndoMoment struct {
	Revision int64     `json:"revision"`
	Time     time.Time `json:"time,omitzero"` // omitted if it is unknown
}

const (
	// UndoHoldTTL is how long a hold lasts unless it is sent again.
	UndoHoldTTL = time.Minute
	// StoppedUndoTTL is the same for the hold of an undo that a quota has stopped.
	StoppedUndoTTL = time.Hour
)

// UndoHold keeps automatic compactions from discarding a revision.
type UndoHold struct {
	UndoScope
	ID       string `json:"id"`       // chosen by the client; replaces the hold with this ID and scope
	Revision int64  `json:"revision"` // 0 ends the hold
	// Stopped means that a quota has stopped the undo halfway. The hold then lasts an hour, in which an
	// admin can raise the quota and finish the undo.
	Stopped bool `json:"stopped,omitempty"`
}

// UndoHeld is the result of an UndoHold.
type UndoHeld struct {
	Held bool `json:"held"` // false if the hold has ended, or the caller may not write the prefix
}

// UndoRead selects a page of keys.
type UndoRead struct {
	UndoScope
	After    []byte `json:"after,omitempty"` // the last key of the previous page
	Revision int64  `json:"revision"`        // 0 selects the latest revision
	// Deleted selects the keys that do not exist, each with its last version, as far as the history
	// reaches. Revision must be 0.
	Deleted bool `json:"deleted,omitempty"`
}

// UndoPage has keys in ascending order.
type UndoPage struct {
	Keys []UndoKey `json:"keys"`
	More bool      `json:"more"`
	// After continues a list of deleted keys, whose pages can be empty although More is set.
	After []byte `json:"after,omitempty"`
	// Quotas lists the longer prefixes within the scope that have a quota. Only the first page has it.
	Quotas [][]byte `json:"quotas,omitempty"`
}

// UndoKey is one version of an etcd key or of a Consul KV entry.
type UndoKey struct {
	Key      []byte `json:"key"`
	Value    []byte `json:"value,omitempty"`
	Flags    uint64 `json:"flags,omitempty,string"` // only in Consul KV
	Modified int64  `json:"modified"`               // the revision of this version
	Leased   bool   `json:"leased,omitempty"`       // the version has a lease or a session
	Deleted  int64  `json:"deleted,omitempty"`      // the revision of the deletion, in a list of deleted keys
}

// UndoWrite is a list of independent changes to keys with a prefix. Each etcd key gets its own
// revision, in any order.
type UndoWrite struct {
	UndoScope
	Since   int64        `json:"since"` // a key that was written or deleted after this revision is skipped
	Changes []UndoChange `json:"changes"`
	// Revision is the oldest revision that the undo reads. The changes cause no compaction that discards
	// it, and none at all if it is 0.
	Revision int64 `json:"revision,omitempty"`
	// Plan describes all changes of the undo, also in other scopes. If they do not fit into every quota,
	// the request fails and changes nothing. A request without changes only checks the plan.
	Plan []UndoPart `json:"plan,omitempty"`
}

// UndoPart adds up either writes or deletions of keys to which the same quotas apply.
type UndoPart struct {
	Key    []byte `json:"key"` // any of the keys
	Delete bool   `json:"delete,omitempty"`
	Keys   int64  `json:"keys"`
	Bytes  int64  `json:"bytes"` // the logical size: each value, twice each key, and 64 bytes for each key
}

// UndoChange writes or deletes a key, if the key's revision is still Modified.
type UndoChange struct {
	Key      []byte `json:"key"`
	Value    []byte `json:"value,omitempty"`
	Flags    uint64 `json:"flags,omitempty,string"`
	Delete   bool   `json:"delete,omitempty"`
	Modified int64  `json:"modified"` // 0 if the key must not exist
}

// Part returns the part of a plan that has only c.
func (c UndoChange) Part() UndoPart {
	return UndoPart{Key: c.Key, Delete: c.Delete, Keys: 1, Bytes: int64(len(c.Value) + 2*len(c.Key) + 64)}
}

// UndoResult counts the outcomes of changes.
type UndoResult struct {
	Restored  int64 `json:"restored"`  // keys that did not exist
	Reverted  int64 `json:"reverted"`  // keys that were overwritten
	Deleted   int64 `json:"deleted"`   // keys that were deleted
	Conflicts int64 `json:"conflicts"` // keys that were skipped because of another write
	TooLarge  int64 `json:"tooLarge"`  // keys that were skipped because they exceed a size limit
}
