package admintypes

import (
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
)

// QuotaChange sets or removes the quota of a prefix.
type QuotaChange struct {
	Keyspace string `json:"keyspace,omitempty"` // etcd or consul-kv; the default is etcd, except on Consul servers
	Prefix   string `json:"prefix"`
	Limit    int64  `json:"limitBytes"` // 0 removes the quota
}

// QuotaChanged is the result of a QuotaChange.
type QuotaChanged struct {
	Keyspace string `json:"keyspace"`
	Previous int64  `json:"previousLimitBytes"` // 0 if the prefix had no quota
	// Compacts is false if only a client's compaction frees the history of the keyspace.
	Compacts bool `json:"automaticCompaction"`
}

// QuotaList has the quotas of the prefixes that the caller may read.
type QuotaList struct {
	Quotas   []Quota `json:"quotas"`
	Hidden   int     `json:"hidden"`              // the number of other quotas
	Compacts bool    `json:"automaticCompaction"` // whether the member compacts etcd keys automatically
}

// Quota is the limit of a prefix, with the queried member's measurement.
type Quota struct {
	Keyspace  string `json:"keyspace"`
	Prefix    string `json:"prefix"`
	Limit     int64  `json:"limitBytes"`
	Used      int64  `json:"usedBytes"`           // including history
	Measuring bool   `json:"measuring,omitempty"` // a scan has yet to correct usedBytes
	Refused   int64  `json:"refusedWrites"`       // by this member, since its start
}

// NoCompaction is the warning for a quota on etcd keys without automatic compaction.
const NoCompaction = "automatic compaction is off, so history fills the quota unless a client such as kube-apiserver compacts; see docs/cluster/tuning.md#compaction"

const maxQuotaPrefix = 1024

var errQuota = fault.New(fault.Invalid, "invalid quota")

// Check returns an error if no cluster accepts c, whose keyspace must be set.
func (c QuotaChange) Check() error {
	switch {
	case c.Limit < 0:
		return errQuota.WithHint("the size must be positive")
	case c.Prefix == "" && c.Keyspace == KeyspaceEtcd:
		return errQuota.WithHint("the prefix is empty; limits.quota-bytes or --quota-backend-bytes limits all etcd keys")
	case len(c.Prefix) > maxQuotaPrefix:
		return errQuota.WithHint("the prefix must have at most %d bytes", maxQuotaPrefix)
	case c.Keyspace == KeyspaceConsulKV && strings.HasPrefix(c.Prefix, "/"):
		return errQuota.WithHint("the keys of Consul KV do not begin with a slash; remove it from the prefix")
	}
	return nil
}
