package pkitypes

import (
	"crypto/sha256"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"
)

// CheckInInterval is the interval at which a host checks in when nothing has changed.
const CheckInInterval = time.Hour

// CheckIn is a host's report of its installed trust anchors. A check-in is authenticated like a
// renewal, with Trusted in place of the CSR.
type CheckIn struct {
	Certificate []byte `json:"certificate"` // DER
	Trusted     []byte `json:"trusted"`     // Trust.Digest of the trust anchors that the host has stored
	Nonce       []byte `json:"nonce"`
	Proof       []byte `json:"proof"`
}

// Digest returns the SHA-256 of the roots, followed by the SHA-256 of the CA bundle.
func (t *Trust) Digest() []byte {
	roots, bundle := sha256.Sum256([]byte(strings.Join(t.Roots, ","))), sha256.Sum256([]byte(t.CA))
	return append(roots[:], bundle[:]...)
}

// Host is a host that has not caught up with a rotation.
type Host struct {
	Authority string    `json:"authority"`
	Subject   string    `json:"subject"`
	Serial    string    `json:"serial"`
	Address   string    `json:"address"`
	Seen      time.Time `json:"seen"`
	Lacks     string    `json:"lacks,omitempty"`
}

// RenewRequest asks for a replacement of the sender's current certificate. Possession of the
// certificate's key is the only authorization required.
type RenewRequest struct {
	Certificate []byte `json:"certificate"` // the current certificate, DER
	CSR         []byte `json:"csr"`         // DER, for the same key or a new key; names are not required
	Nonce       []byte `json:"nonce"`       // returned by RenewalNonce
	Proof       []byte `json:"proof"`       // result of certs.SignRenewal with the current certificate's key
}

// Origin tells the holder of a certificate where to renew it. It is not secret.
type Origin struct {
	Authority string   `json:"authority" yaml:"authority"`
	Members   []string `json:"members" yaml:"members"`                       // HOST:PORT of public ports
	Roots     []string `json:"roots" yaml:"roots"`                           // hexadecimal SHA-256 digests of the roots of the members' certificates
	Cluster   string   `json:"cluster,omitempty" yaml:"cluster,omitempty"`   // the ID of the members' cluster
	Standbys  []string `json:"standbys,omitempty" yaml:"standbys,omitempty"` // HOST:PORT of public ports that open on failover
	Former    []string `json:"former,omitempty" yaml:"former,omitempty"`     // the value of Members before the last failover, which an admin can undo

	// `holdfast consul enroll` records the cluster's names for the first start of the agent.
	Datacenter string `json:"datacenter,omitempty" yaml:"datacenter,omitempty"`
	Domain     string `json:"domain,omitempty" yaml:"domain,omitempty"`
}

// Text returns the content of renew.yaml.
func (o Origin) Text() ([]byte, error) {
	text, err := yaml.Marshal(o)
	return append([]byte("# Renewal settings for this certificate. Renew it with `holdfast cert renew`, or automatically with `holdfast cert agent`. Not secret.\n"), text...), err
}

// Trust contains the trust anchors that a host needs to verify a CA and the members. The contents
// are not secret.
type Trust struct {
	CA    string   `json:"ca"`    // PEM trust anchors for relying parties, as in ca.pem
	Roots []string `json:"roots"` // see Origin.Roots
	// Lists contains the names of the CRLs that apply to certificates of this CA: the CRL of the
	// current generation and, during a rotation, the CRL of the previous generation. Earlier
	// releases do not send this field.
	Lists []string `json:"lists,omitempty"`
	// Deltas contains the names in Lists that also have a delta CRL.
	Deltas []string `json:"deltas,omitempty"`
	// Replaced contains the PEM-encoded certificates of previous generations of this CA. A
	// certificate issued by a previous generation should be renewed immediately. The certificates
	// in Replaced must not be used as trust anchors.
	Replaced string `json:"replaced,omitempty"`
	// Extended is true if the cluster has extended the CA automatically. A host that already trusts the
	// same keys takes CA with its next renewal, so that the hosts do not all reload at once.
	Extended bool `json:"extended,omitempty"`
	// Time is the member's time. A host renews a certificate that is not valid yet by both clocks.
	Time time.Time `json:"time,omitzero"`

	// The remaining fields tell the host how to reach the cluster. Earlier releases do not send
	// these fields.

	Cluster   string   `json:"cluster,omitempty"`
	Members   []string `json:"members,omitempty"`   // see Origin.Roots
	Standbys  []string `json:"standbys,omitempty"`  // see Origin.Roots
	Partial   bool     `json:"partial,omitempty"`   // Members omits members that have not responded since this member started
	Endpoints []string `json:"endpoints,omitempty"` // client URLs; set only for built-in issuers
	Ancestors []string `json:"ancestors,omitempty"` // IDs of the clusters from which this cluster failed over
	Stale     bool     `json:"stale,omitempty"`     // the member has no leader, so this response may be out of date
	TakenOver bool     `json:"takenOver,omitempty"` // this cluster has been replaced in a failover
	Successor string   `json:"successor,omitempty"` // ID of the cluster that replaced this cluster
	Dismissed []string `json:"dismissed,omitempty"` // lost successors, from which an admin has failed back to this cluster

	Discovery *Discovery `json:"discovery,omitempty"` // set only for the issuers of agents and admins
}
