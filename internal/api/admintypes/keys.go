package admintypes

import (
	"time"
)

// CodeStep is the request for one step of putting a recovery code in force.
type CodeStep struct {
	Ticket string `json:"ticket,omitempty"` // from the answer to prepare
	Code   string `json:"code,omitempty"`   // for commit: the new recovery code, a secret
}

// CodeState is the answer to a CodeStep. It contains no secret.
type CodeState struct {
	Ticket  string   `json:"ticket"`
	InForce []string `json:"inForce"` // the IDs of the recovery codes, read after the step
}

// KeyAnswer is a gossip key in base64, which is a secret.
type KeyAnswer struct {
	Key string `json:"key"`
}

// GossipRotation is the answer to a new gossip key.
type GossipRotation struct {
	Agents int      `json:"agents"`           // that use the new key
	Away   []string `json:"away,omitempty"`   // agents that do not answer
	Former int      `json:"former,omitempty"` // keys that are kept for them
}

// RecoveryAnswer is a recovery code, which is a secret.
type RecoveryAnswer struct {
	Code string `json:"code"`
}

// Plain contains a plaintext, which is a secret.
type Plain struct {
	Plaintext []byte `json:"plaintext"`
}

// SecretRotation tells how far the replacement of the cluster secret is.
type SecretRotation struct {
	Since *time.Time `json:"since,omitempty"` // nil: it has never been replaced
	By    string     `json:"by,omitempty"`
	Done  bool       `json:"done"`           // nothing in the present state is sealed under a former one
	Away  []string   `json:"away,omitempty"` // members that do not answer: they get the new one when they are back
}
