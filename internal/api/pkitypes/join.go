package pkitypes

// JoinRequest is sent by a new member to join the cluster.
type JoinRequest struct {
	Token    string   `json:"token"`
	Name     string   `json:"name"`
	PeerURLs []string `json:"peerURLs"`
	Hosts    []string `json:"hosts"`   // names and addresses for its certificate
	PeerCSR  []byte   `json:"peerCSR"` // DER
	ServeCSR []byte   `json:"serveCSR"`

	// The member is refused if it specifies a name that the cluster does not have.
	Datacenter string `json:"datacenter,omitempty"`
	Domain     string `json:"domain,omitempty"`
}

// JoinResponse is the response to a JoinRequest.
type JoinResponse struct {
	Cluster uint64            `json:"cluster,string"`
	Member  uint64            `json:"member,string"`
	Members []JoinMember      `json:"members"`
	Root    []byte            `json:"root"`    // DER
	Issuers map[string][]byte `json:"issuers"` // DER by role
	Peer    [][]byte          `json:"peer"`    // DER chain, leaf first
	Serve   [][]byte          `json:"serve"`
	Secret  []byte            `json:"secret"` // the cluster secret
	Level   uint32            `json:"level"`
	Retired [][]byte          `json:"retired,omitempty"` // DER; rotated roots and their issuers
}

// JoinMember describes a member in a JoinResponse.
type JoinMember struct {
	ID         uint64   `json:"id,string"`
	Name       string   `json:"name"`
	PeerURLs   []string `json:"peerURLs"`
	ClientURLs []string `json:"clientURLs"`
	Learner    bool     `json:"learner"`
}
