package admintypes

// ForgetRequest names a standby that is gone.
type ForgetRequest struct {
	Standby string `json:"standby"`
}

// ReadOnlyRequest contains the fields of a ReadOnlyChange that are sent in the body.
type ReadOnlyRequest struct {
	Cluster   uint64 `json:"cluster,string,omitempty"`
	On        bool   `json:"on"`
	Successor string `json:"successor,omitempty"`
}

// ReadOnlyAnswer contains the index of the last log entry that can have changed data.
type ReadOnlyAnswer struct {
	Index uint64 `json:"index,string"`
}

// ReadOnlyChange makes a cluster read-only for clients, or writable again.
type ReadOnlyChange struct {
	Cluster   uint64 // 0: whichever cluster answers
	On        bool
	Successor string // with On: the cluster that takes over
	Force     bool   // without On: also if the successor answers
	Withdraw  string // without On: only if this is the successor, which gives up its take-over
}
