package consultypes

import "time"

// Semaphore is the value of a semaphore's main entry. Each contender holds the entry
// PREFIX/SESSION, whether it has a slot or is waiting for one.
type Semaphore struct {
	Limit   int
	Holders map[string]bool
}

// KVEntry is the JSON representation of a KV entry.
type KVEntry struct {
	LockIndex   uint64
	Key         string
	Flags       uint64
	Value       []byte
	Session     string `json:",omitempty"`
	CreateIndex uint64
	ModifyIndex uint64
}

// LockList is the response of holdfast/locks.
type LockList struct {
	Locks     []HeldLock
	More      bool
	Total     int
	BySession map[string]int `json:",omitempty"`
}

// HeldLock is a KV entry that a session holds.
type HeldLock struct {
	Key     string
	RawKey  []byte `json:",omitempty"` // set if JSON cannot represent Key
	Session string
}

// Session is the JSON representation of a session.
type Session struct {
	ID            string
	Name          string
	Node          string
	LockDelay     time.Duration
	Behavior      string
	TTL           string
	NodeChecks    []string
	ServiceChecks []ServiceCheck
	CreateIndex   uint64
	ModifyIndex   uint64
}

// ServiceCheck names a service's check that a session depends on.
type ServiceCheck struct {
	ID        string
	Namespace string
}
