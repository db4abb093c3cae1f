package admintypes

// ForgetRequest identifies a standby that has been permanently removed.
type ForgetRequest struct {
	Standby string `json:"standby"`
}

// ReadOnlyAnswer contains the index of the last log entry that may have changed data.
type ReadOnlyAnswer struct {
	Index uint64 `json:"index,string"`
}

// ReadOnlyChange makes a cluster read-only for clients, or writable again.
type ReadOnlyChange struct {
	Cluster   uint64 `json:"cluster,string,omitempty"` // expected cluster ID; 0 matches any cluster
	On        bool   `json:"on"`
	Successor string `json:"successor,omitempty"` // if On, the cluster to fail over to

	// The options are in the query, because earlier releases reject unknown JSON fields.

	Force    bool   `json:"-" query:"force,flag"`   // if not On, proceed even if the successor responds
	Withdraw string `json:"-" query:"withdraw"`     // if not On, proceed only if Withdraw matches the successor, which is aborting its failover
	Abandon  bool   `json:"-" query:"abandon,flag"` // with Withdraw, that failover may never make this cluster read-only again
	Failover string `json:"-" query:"failover"`     // with On or Abandon, the ID of an unplanned failover, if it has one
}
