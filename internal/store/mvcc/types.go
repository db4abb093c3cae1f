package mvcc

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/storage"
)

// SpaceID identifies one of the keyspaces that share the Raft log. It is the first byte of every
// storage key in the space and is recorded in the log, so the values must never change.
type SpaceID byte

// The keyspaces. etcd clients can delete, compact, hash, watch and snapshot only SpaceEtcd.
const (
	SpaceEtcd     SpaceID = 1
	SpaceConsulKV SpaceID = 2
	SpaceCatalog  SpaceID = 3
	SpaceCA       SpaceID = 4
	SpaceSystem   SpaceID = 5
)

// Spaces lists every space in ascending order.
func Spaces() []SpaceID {
	return []SpaceID{SpaceEtcd, SpaceConsulKV, SpaceCatalog, SpaceCA, SpaceSystem}
}

// Name returns the name of a space in the admin API and in metrics.
func (id SpaceID) Name() string {
	return [...]string{SpaceEtcd: "etcd", SpaceConsulKV: "consul-kv", SpaceCatalog: "catalog", SpaceCA: "ca", SpaceSystem: "system"}[id]
}

// KV is one version of a key.
type KV struct {
	Key            []byte
	Value          []byte // nil if only the key was requested
	CreateRevision int64
	ModRevision    int64
	Version        int64 // 1 at creation
	Lease          int64 // 0 if the key has no lease
}

// EventType says whether a key was written or deleted.
type EventType uint8

const (
	EventPut EventType = iota
	EventDelete
)

// Event is a change to a single key. A delete event carries only Key and ModRevision.
type Event struct {
	Type         EventType
	KV           KV
	PrevRevision int64 // ModRevision of the replaced version; 0 if there was none
}

// RevisionEvents holds all events of one revision, in operation order.
type RevisionEvents struct {
	Revision int64
	Events   []Event
}

// SortTarget and SortOrder have the same meaning as in etcd.
type (
	SortTarget uint8
	SortOrder  uint8
)

const (
	SortByKey SortTarget = iota
	SortByVersion
	SortByCreate
	SortByMod
	SortByValue
)

const (
	SortNone SortOrder = iota
	SortAscend
	SortDescend
)

// Query selects versions of the keys in Span.
type Query struct {
	Span     storage.Span
	Revision int64 // the latest revision if <= 0
	Limit    int64 // unlimited if <= 0
	MaxBytes int64 // stop after the key that reaches this size and set More; unlimited if <= 0
	Borrow   bool  // use pooled memory; the caller will Release the page

	KeysOnly  bool // omit values and, as in etcd 3.7, leases unless sorting by value
	CountOnly bool
	NoCount   bool // skip counting and leave Count at 0

	// Measure returns only Page.Size and Page.Revision, and reads no large value. With a limit and a
	// sort by value, the size is that of the largest versions. MaxBytes has no effect on a sorted query
	// with a limit. Measure is not part of a log command.
	Measure bool

	Target SortTarget
	Order  SortOrder

	// These fields filter the results by revision; 0 means no bound. They do not affect Count.
	MinModRevision, MaxModRevision, MinCreateRevision, MaxCreateRevision int64
}

// Page is the result of a Query.
type Page struct {
	KVs      []KV
	Count    int64 // keys in the span at the revision, ignoring the limit and filters
	More     bool  // the limit truncated the result
	Revision int64 // the space's revision at the time of the read
	Size     Size  // of the versions that the query would return; set only if Query.Measure was used

	memory *pageMemory // set if Query.Borrow was used
}

// Errors returned by reads and writes.
var (
	ErrCompacted      = fault.New(fault.OutOfRange, "required revision has been compacted")
	ErrFutureRevision = fault.New(fault.OutOfRange, "required revision is a future revision")
	ErrLeaseNotFound  = fault.New(fault.NotFound, "requested lease not found")
	ErrLeaseExists    = fault.New(fault.Conflict, "lease already exists")
)
