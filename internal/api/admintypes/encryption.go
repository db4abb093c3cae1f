package admintypes

// EncryptionStatus describes the active encryption configuration.
type EncryptionStatus struct {
	Declared bool   `json:"declared"`         // whether a configuration was ever declared
	InForce  int64  `json:"inForce"`          // revision of the active configuration, or 0 if there is none
	Member   string `json:"member,omitempty"` // the member that declared the active configuration
	Members  int    `json:"members"`          // number of members that declare a configuration
	Same     int    `json:"same"`             // number of members that declare the active configuration
	Prefix   string `json:"prefix,omitempty"` // key prefix to which the configuration applies
	Failure  string `json:"failure,omitempty"`
}

// StepRequest is the request for one step of an audit or re-encryption. The step starts at the key
// From, or at the first key if From is empty. The step reads at Revision, or at the latest revision
// if Revision is 0.
type StepRequest struct {
	From     []byte `json:"from,omitempty"`
	Revision int64  `json:"revision,omitempty"`
}

// Step is the result of one step.
type Step struct {
	InForce  int64   `json:"inForce"`
	Revision int64   `json:"revision"`
	Next     []byte  `json:"next,omitempty"` // empty after the last step
	Keys     int64   `json:"keys"`
	Counts   []Count `json:"counts"`
	Written  int64   `json:"written,omitempty"`
	Changed  int64   `json:"changed,omitempty"`
}

// Count is the number of keys of one resource that are encrypted with the same encryption key.
type Count struct {
	Resource string `json:"resource,omitempty"`
	Stored   string `json:"stored"`
	Stale    bool   `json:"stale,omitempty"`
	Foreign  bool   `json:"foreign,omitempty"` // encrypted by a client, and stored unchanged
	Failure  string `json:"failure,omitempty"`
	Keys     int64  `json:"keys"`
	Example  []byte `json:"example,omitempty"`
}

// StoredRequest is the request for the stored form of a key's value.
type StoredRequest struct {
	Key []byte `json:"key"`
}

// Stored is a key's value as it is stored, without decryption.
type Stored struct {
	Value    []byte `json:"value"`
	Revision int64  `json:"revision"`
	Version  int64  `json:"version"`
}
