package admintypes

import (
	"fmt"
	"time"
)

// ForgetRequest identifies a standby that has been permanently removed.
type ForgetRequest struct {
	Standby string `json:"standby"`
}

// ReadOnlyAnswer contains the index of the last log entry that may have changed data.
type ReadOnlyAnswer struct {
	Index uint64 `json:"index,string"`
	Stale bool   `json:"stale,omitempty"` // nothing was withdrawn, because Through is less than Index
}

// ReadOnlyChange makes a cluster read-only for clients, or writable again.
type ReadOnlyChange struct {
	Cluster   uint64 `json:"cluster,string,omitempty"` // expected cluster ID; 0 matches any cluster
	On        bool   `json:"on"`
	Successor string `json:"successor,omitempty"` // if On, the cluster to fail over to

	// The options are in the query, because earlier releases reject unknown JSON fields.

	Force    bool   `json:"-" query:"force,flag"`   // if not On, proceed even if the successor responds
	Withdraw string `json:"-" query:"withdraw"`     // if not On, proceed only if Withdraw matches the successor, which is aborting its failover
	Through  uint64 `json:"-" query:"through"`      // with Withdraw, proceed only if read-only mode was last requested at or before this log index
	Abandon  bool   `json:"-" query:"abandon,flag"` // with Withdraw, that failover may never make this cluster read-only again
	Failover string `json:"-" query:"failover"`     // with On or Abandon, the ID of an unplanned failover, if it has one
}

// DryRun describes the failover that TakeOver would perform now.
type DryRun struct {
	DryRun      bool      `json:"dryRun"` // always true; distinguishes the result from TakenOver
	Former      string    `json:"former"`
	Revision    int64     `json:"revision"`
	Complete    bool      `json:"complete"`         // no acknowledged write would be lost
	Covered     time.Time `json:"covered,omitzero"` // unless Complete, writes after this time may be lost
	Diverged    bool      `json:"diverged,omitempty"`
	CodeChecked bool      `json:"codeChecked"` // a recovery code was given, and is correct

	Advice []StatusNeed `json:"advice,omitempty"` // about the Consul agents that would not follow
}

// Reseeded is the result of a reseed.
type Reseeded struct {
	SetAside string `json:"setAside,omitempty"` // path of the previous copy; empty if no reseed was needed
	Cluster  string `json:"cluster,omitempty"`  // the cluster that is now followed
}

// StandbyStatus describes a standby. Its JSON field names are stable.
type StandbyStatus struct {
	Standby  string    `json:"standby"`
	Cluster  string    `json:"cluster,omitempty"` // the followed cluster; empty until it has sent data
	From     []string  `json:"from"`
	State    string    `json:"state"`
	Reason   string    `json:"reason,omitempty"` // why the standby is waiting or has diverged
	Hint     string    `json:"hint,omitempty"`   // remedy for Reason
	Index    uint64    `json:"index"`            // index of the last applied entry
	Revision int64     `json:"revision"`
	Covered  time.Time `json:"covered,omitzero"` // the copy has all writes up to this time
	// Successor is the address and ID of another cluster that has taken over from the followed
	// cluster.
	Successor string `json:"successor,omitempty"`
	Copied    int64  `json:"copiedBytes,omitempty"`
	// Problems lists why the standby is not ready for a failover. Earlier releases omit the field.
	Problems []string `json:"problems"`
	// Advice lists recommendations about the keys on the standby's host. Follower.Status omits it.
	Advice []StatusNeed `json:"advice,omitempty"`

	ReadOnly bool `json:"-"` // the cluster is read-only according to the copy
	Reserved bool `json:"-"` // the cluster names this standby as its successor
}

// Values of StandbyStatus.State.
const (
	StateConnecting = "connecting" // just started
	StateCopying    = "copying"    // receiving a full copy
	StateFollowing  = "following"  // receiving new writes
	StateWaiting    = "waiting"    // the cluster is unreachable or rejects the standby
	StateDiverged   = "diverged"   // the copy has diverged from the cluster's history
)

// maxLag is the maximum replication lag of a healthy standby.
const maxLag = 30 * time.Second

// Lags returns the problems implied by the standby's state and replication lag.
func (s *StandbyStatus) Lags(now time.Time) (problems []string) {
	switch {
	case s.State == StateDiverged:
		problems = append(problems, "the standby has stopped following: its copy has diverged from the cluster")
	case s.State == StateWaiting:
		problems = append(problems, "the standby is not connected to the cluster")
	case s.State != StateFollowing:
		problems = append(problems, "the standby is still "+s.State)
	case now.Sub(s.Covered) > maxLag:
		problems = append(problems, fmt.Sprintf("the copy is %s behind the cluster, or the clocks differ", now.Sub(s.Covered).Round(time.Second)))
	}
	if s.Successor != "" {
		problems = append(problems, "another cluster has taken over from the followed cluster")
	}
	if s.Reserved {
		problems = append(problems, "the cluster is read-only for a failover to this standby, or to a copy of its data directory")
	}
	return problems
}

// TakeOver holds the options for a failover.
type TakeOver struct {
	// Lost accepts the loss of any writes that the standby has not received.
	Lost bool `json:"lost,omitempty"`
	// Code is the cluster's backup recovery code, which decrypts the cluster's root key. If Code is
	// empty, the new cluster runs without the root key.
	Code string `json:"code,omitempty"`
}

// TakenOver is the result of a successful failover, after the new cluster has accepted a write.
type TakenOver struct {
	Former     string    `json:"former"`  // the cluster that was followed
	Cluster    string    `json:"cluster"` // the new cluster
	Revision   int64     `json:"revision"`
	Complete   bool      `json:"complete"`           // no acknowledged write is missing, and the previous cluster is read-only
	Covered    time.Time `json:"covered,omitzero"`   // unless Complete, writes after this time may be lost
	Diverged   bool      `json:"diverged,omitempty"` // the previous cluster has a different history
	GrantsKept bool      `json:"grantsKept"`         // request tokens and cfssl auth keys remain valid
	RootKey    bool      `json:"rootKey"`
	ClusterCA  string    `json:"clusterCA,omitempty"` // says what has replaced an expired cluster CA
	Checked    bool      `json:"checked"`             // false only from standbys of earlier releases, which do not wait for the write

	Sealing Sealing      `json:"sealing,omitzero"` // the keyring, which the member inherits from the standby
	Advice  []StatusNeed `json:"advice,omitempty"` // about Consul agents, and the unencrypted admin keys on this host
}
