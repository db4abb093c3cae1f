package admintypes

import (
	"time"
)

// HashesAnswer contains checksums of a member's entire state, for comparison with other members.
type HashesAnswer struct {
	Member  string      `json:"member"`
	Applied uint64      `json:"applied"` // log index at which All was computed; 0 if All is not comparable
	All     string      `json:"all"`     // covers users, roles, members, alarms and every key space
	Spaces  []SpaceHash `json:"spaces"`
}

// SpaceHash is the checksum of all readable data in a key space at HashRevision.
type SpaceHash struct {
	Space           string `json:"space"`
	Revision        int64  `json:"revision"`
	CompactRevision int64  `json:"compactRevision"`
	HashRevision    int64  `json:"hashRevision"`
	Hash            string `json:"hash"`
}

// TokenRequest is the request for a join token.
type TokenRequest struct {
	TTL int64 `json:"ttl,omitempty"` // in seconds; 0 means one hour
}

// TokenAnswer contains a join token, which is a secret.
type TokenAnswer struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expires"`
	// Silent maps the IDs of unresponsive members to their names. A host that joins with the token
	// under one of these names replaces that member.
	Silent map[string]string `json:"silent,omitempty"`
}

// ClusterAnswer identifies the cluster that accepts new members at an address.
type ClusterAnswer struct {
	Cluster uint64 `json:"cluster,string"`
}

// JoinClusterRequest tells a member to join another cluster.
type JoinClusterRequest struct {
	Token string `json:"token"`
}

// JoinedAnswer describes a member that has moved to another cluster.
type JoinedAnswer struct {
	Left    string `json:"left"`    // the cluster that the member left
	Cluster string `json:"cluster"` // the cluster that the member joined
	Member  string `json:"member"`  // the member's ID in the new cluster

	Existing bool `json:"existing,omitempty"` // the member had already joined with this token, and Left is empty
}

// UpgradeInfo describes an upgrade in progress. Level is 0 if there is none.
type UpgradeInfo struct {
	Level   uint32     `json:"level,omitempty"`   // the new feature level
	Until   *time.Time `json:"until,omitempty"`   // members can be downgraded until this time
	Waiting []string   `json:"waiting,omitempty"` // IDs of members that have not announced support for the level
	Names   []string   `json:"names,omitempty"`   // names of the members in Waiting, in the same order; empty for a member that has never started
}

// UpgradeStatus contains the current feature level and any upgrade in progress.
type UpgradeStatus struct {
	FeatureLevel uint32       `json:"featureLevel"`
	Upgrade      *UpgradeInfo `json:"upgrade,omitempty"`
}
