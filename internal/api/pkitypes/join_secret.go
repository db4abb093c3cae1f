package pkitypes

import "time"

// KindJoinSecret is the kind of credential that admits the members in `cluster.members`.
const KindJoinSecret = "join-secret"

// NewJoinSecret identifies the join secret that replaces all others.
type NewJoinSecret struct {
	ID string `json:"id"` // the public ID; the secret is never sent
}

// JoinSecretRotation is the result of rotating the join secret.
type JoinSecretRotation struct {
	ID      string   `json:"id"`
	Revoked []string `json:"revoked"` // IDs of the previous secrets
	Changed bool     `json:"changed"` // false if an earlier request had completed the rotation
}

// DeniedMember is a member that an admin removed. The join secret admits neither its name nor its peer
// URLs until an admin readmits the name.
type DeniedMember struct {
	Name     string    `json:"name"`
	Member   string    `json:"member"`
	PeerURLs []string  `json:"peerURLs"`
	At       time.Time `json:"at"`
	By       string    `json:"by"`
}

// Readmission names a removed member that may join again.
type Readmission struct {
	Name string `json:"name"`
}

// Readmitted is the result of a Readmission.
type Readmitted struct {
	Name    string `json:"name"`
	Changed bool   `json:"changed"` // false if the name was not kept out
}
