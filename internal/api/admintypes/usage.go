package admintypes

import "time"

// The keyspaces in which clients choose the keys.
const (
	KeyspaceEtcd     = "etcd"
	KeyspaceConsulKV = "consul-kv"
)

// PrefixQuery selects a prefix to measure.
type PrefixQuery struct {
	Keyspace string `query:"keyspace"` // etcd or consul-kv; the default is etcd, except on Consul servers
	Prefix   string `query:"prefix"`
	Limit    int    `query:"limit"` // the most children to list; the default is 20, and the maximum 1,000
}

// PrefixReport is the size of a prefix and of its largest children.
type PrefixReport struct {
	Keyspace string      `json:"keyspace"`
	Total    PrefixUsage `json:"total"`
	// Children are keys, and prefixes that end with the next slash, with the largest first.
	Children []PrefixUsage `json:"children"`
	Other    PrefixUsage   `json:"other"` // the sum of the remaining children, without a prefix
}

// PrefixUsage is the logical size of the keys with a prefix, as quotas count it.
type PrefixUsage struct {
	Prefix       string `json:"prefix"`
	Keys         int64  `json:"keys"`
	Bytes        int64  `json:"bytes"`        // the latest versions
	HistoryBytes int64  `json:"historyBytes"` // earlier versions and deletions, until a compaction
}

// UsageQuery selects callers. The zero value selects all callers.
type UsageQuery struct {
	Lease   uint64 `query:"lease"`   // selects the caller that holds the lease with this decimal ID
	Session string `query:"session"` // selects the caller that holds the Consul session with this ID
	// Holders lists the IDs of leases, as 16 hexadecimal digits, and of sessions, separated by commas.
	// The response then has their holders instead of counters.
	Holders string `query:"holders"`
}

// Usage is the sum of the members' counters for each caller.
type Usage struct {
	Time    time.Time     `json:"time"`
	Members []UsageMember `json:"members"`
	Callers []CallerUsage `json:"callers"`
	// Holders answers UsageQuery.Holders. It omits the IDs whose holder is unknown.
	Holders []Holder `json:"holders,omitempty"`
}

// Holder is the caller that has created or last renewed a lease or a session.
type Holder struct {
	ID   string `json:"id"`
	Kind string `json:"kind"` // as in CallerUsage
	Name string `json:"name"`
}

// UsageMember says since when a member's counters run, or why they are missing.
type UsageMember struct {
	ID    string    `json:"id"`
	Name  string    `json:"name"`
	Since time.Time `json:"since,omitzero"`
	Error string    `json:"error,omitempty"`
}

// CallerUsage holds the counters of one caller.
type CallerUsage struct {
	// Kind is subject, user, certificate, token or address. It is other for the sum of the callers
	// that exceed the limit of a member's table.
	Kind string `json:"kind"`
	Name string `json:"name"` // a token appears as its accessor ID

	// The following fields are totals.
	Requests     uint64  `json:"requests"`
	Errors       uint64  `json:"errors"`
	BytesRead    uint64  `json:"bytesRead"`    // sent to the caller
	BytesWritten uint64  `json:"bytesWritten"` // received in the caller's writes
	WorkSeconds  float64 `json:"workSeconds"`  // time in turns for expensive work
	Renewals     uint64  `json:"renewals"`     // of certificates
	CheckUpdates uint64  `json:"checkUpdates"` // writes of health checks to the catalog

	// The following fields are current values.
	Connections int64 `json:"connections"`
	Watches     int64 `json:"watches"` // including blocking queries
	Leases      int64 `json:"leases"`
	Sessions    int64 `json:"sessions"`
}

// Add adds the counters of v to u.
func (u *CallerUsage) Add(v CallerUsage) {
	u.Requests += v.Requests
	u.Errors += v.Errors
	u.BytesRead += v.BytesRead
	u.BytesWritten += v.BytesWritten
	u.WorkSeconds += v.WorkSeconds
	u.Renewals += v.Renewals
	u.CheckUpdates += v.CheckUpdates
	u.Connections += v.Connections
	u.Watches += v.Watches
	u.Leases += v.Leases
	u.Sessions += v.Sessions
}
