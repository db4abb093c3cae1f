package admintypes

import (
	"time"
)

// HashesAnswer contains a member's checksums over its whole state, to compare them with those of another member.
type HashesAnswer struct {
	Member  string      `json:"member"`
	Applied uint64      `json:"applied"` // log index of All; 0: All cannot be compared
	All     string      `json:"all"`     // over users, roles, members, alarms and every space
	Spaces  []SpaceHash `json:"spaces"`
}

// SpaceHash is the checksum of everything that can be read in a space at HashRevision.
type SpaceHash struct {
	Space           string `json:"space"`
	Revision        int64  `json:"revision"`
	CompactRevision int64  `json:"compactRevision"`
	HashRevision    int64  `json:"hashRevision"`
	Hash            string `json:"hash"`
}

// TokenRequest is the request for a join token.
type TokenRequest struct {
	TTL int64 `json:"ttl,omitempty"` // seconds; 0: an hour
}

// TokenAnswer is a join token, which is a secret.
type TokenAnswer struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expires"`
	// Silent are the names of the members that do not answer, by id. A host that joins with the token under such a name takes that member's place.
	Silent map[string]string `json:"silent,omitempty"`
}

// ClusterAnswer tells which cluster takes members in at an address.
type ClusterAnswer struct {
	Cluster uint64 `json:"cluster,string"`
}

// GoOverRequest is the request to a member to join another cluster.
type GoOverRequest struct {
	Token string `json:"token"`
}

// JoinedAnswer says what a member becomes that goes over to another cluster.
type JoinedAnswer struct {
	Left    string `json:"left"`    // the cluster that it leaves
	Cluster string `json:"cluster"` // the one that it joins
	Member  string `json:"member"`  // its id there
}

// UpgradeInfo describes an upgrade in progress. Level is 0 if there is none.
type UpgradeInfo struct {
	Level   uint32     `json:"level,omitempty"`   // the new feature level
	Until   *time.Time `json:"until,omitempty"`   // until this time members can go back to the earlier version
	Waiting []string   `json:"waiting,omitempty"` // ids of members that have not published that they know the level
	Names   []string   `json:"names,omitempty"`   // their names, in the same order; empty for a member that has never started
}

// UpgradeStatus is the feature level in force, and the upgrade in progress.
type UpgradeStatus struct {
	FeatureLevel uint32       `json:"featureLevel"`
	Upgrade      *UpgradeInfo `json:"upgrade,omitempty"`
}
