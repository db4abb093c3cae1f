package admintypes

// HostCredential is the admin certificate of a member's host. A local admin keeps it in memory, and
// uses it to reach the other members.
type HostCredential struct {
	CA        string   `json:"ca"`   // PEM
	Cert      string   `json:"cert"` // PEM
	Key       string   `json:"key"`  // PEM
	Endpoints []string `json:"endpoints,omitempty"`
}

// KeyRemoval describes what a member has done to remove the admin keys from its disk.
type KeyRemoval struct {
	Cluster string   `json:"cluster"`
	Socket  string   `json:"socket"`
	Revoked []string `json:"revoked"` // serial numbers of the certificates that this request revoked
	Deleted []string `json:"deleted"` // key files
	// Notes name the keys that were kept, or that were deleted but could not be revoked.
	Notes []string `json:"notes,omitempty"`
}
