package admintypes

// EncryptionStatus describes the encryption configuration in force.
type EncryptionStatus struct {
	Declared bool   `json:"declared"`         // a configuration was declared at some time
	InForce  int64  `json:"inForce"`          // revision of the one in force; 0: none
	Member   string `json:"member,omitempty"` // the member that declared it
	Members  int    `json:"members"`          // number of members that declare a configuration
	Same     int    `json:"same"`             // number of members that declare the one in force
	Prefix   string `json:"prefix,omitempty"` // of the keys that it covers
	Failure  string `json:"failure,omitempty"`
}

// StepRequest is the request for one step of an audit or re-encryption. The step starts at a key (empty: at the first) and reads at a
// revision (0: the newest).
type StepRequest struct {
	From     []byte `json:"from,omitempty"`
	Revision int64  `json:"revision,omitempty"`
}

// Step is the result of one step.
type Step struct {
	InForce  int64   `json:"inForce"`
	Revision int64   `json:"revision"`
	Next     []byte  `json:"next,omitempty"` // empty: this was the last step
	Keys     int64   `json:"keys"`
	Counts   []Count `json:"counts"`
	Written  int64   `json:"written,omitempty"`
	Changed  int64   `json:"changed,omitempty"`
}

// Count counts the keys of one resource that are encrypted with the same key.
type Count struct {
	Resource string `json:"resource,omitempty"`
	Stored   string `json:"stored"`
	Stale    bool   `json:"stale,omitempty"`
	Foreign  bool   `json:"foreign,omitempty"` // encrypted by a client, and stored unchanged
	Failure  string `json:"failure,omitempty"`
	Keys     int64  `json:"keys"`
	Example  []byte `json:"example,omitempty"`
}

// StoredRequest is the request for a key with its value as stored.
type StoredRequest struct {
	Key []byte `json:"key"`
}

// Stored is a key with its value as stored, without decrypting it.
type Stored struct {
	Value    []byte `json:"value"`
	Revision int64  `json:"revision"`
	Version  int64  `json:"version"`
}
