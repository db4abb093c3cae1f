package admintypes

import (
	"time"
)

// CodeStep is the request for one step of activating a recovery code.
type CodeStep struct {
	Ticket string `json:"ticket,omitempty"` // returned by the prepare step
	Code   string `json:"code,omitempty"`   // the new recovery code, a secret; commit step only

	Unconfirmed bool `json:"unconfirmed,omitempty"` // report a code for backups as pending; commit step only
}

// CodeState is the response to a CodeStep. It contains no secrets.
type CodeState struct {
	Ticket  string   `json:"ticket"`
	InForce []string `json:"inForce"` // IDs of the active recovery codes after the step
}

// KeyAnswer contains a base64-encoded gossip key, which is a secret.
type KeyAnswer struct {
	Key string `json:"key"`
}

// GossipRotation is the result of a gossip key rotation.
type GossipRotation struct {
	Agents int      `json:"agents"`           // number of agents that use the new key
	Away   []string `json:"away,omitempty"`   // agents that are down and cannot fetch the key
	Former int      `json:"former,omitempty"` // number of previous keys kept for the agents in Away

	Behind   []string `json:"behind,omitempty"`   // live agents without which the rotation was finished
	Enrolled []string `json:"enrolled,omitempty"` // agents that enrolled since a holder of a previous key was revoked
	Exposed  []string `json:"exposed,omitempty"`  // revoked hosts that may know the new key
	ByGossip bool     `json:"byGossip,omitempty"` // the key was sent under the previous key, not over RPC
	Checked  bool     `json:"checked"`            // the member has checked for revoked hosts, which earlier releases do not
}

// RecoveryAnswer contains a recovery code, which is a secret.
type RecoveryAnswer struct {
	Member string `json:"member,omitempty"` // the member whose keyring the code opens
	Code   string `json:"code"`
}

// Plain contains a plaintext, which is a secret.
type Plain struct {
	Plaintext []byte `json:"plaintext"`
}

// SecretRotation reports the progress of a cluster secret rotation.
type SecretRotation struct {
	Since *time.Time `json:"since,omitempty"` // nil if the secret has never been rotated
	By    string     `json:"by,omitempty"`
	Done  bool       `json:"done"`           // no current state is encrypted with a previous secret
	Away  []string   `json:"away,omitempty"` // unresponsive members, which receive the new secret when they return
}
