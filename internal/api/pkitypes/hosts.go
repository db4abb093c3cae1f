package pkitypes

import (
	"crypto/sha256"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

// CheckInEvery is how often a host reports while nothing changes.
const CheckInEvery = time.Hour

// CheckIn is the report of a host. It is proven like a renewal, with Trusted in place of the CSR.
type CheckIn struct {
	Certificate []byte `json:"certificate"` // DER
	Trusted     []byte `json:"trusted"`     // Trust.Digest of what the host has stored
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

// RenewRequest is the request of a holder for a certificate that replaces the present one. The holder needs no other right than the key.
type RenewRequest struct {
	Certificate []byte `json:"certificate"` // the present one, DER
	CSR         []byte `json:"csr"`         // DER, for the same key or another one; it needs no names
	Nonce       []byte `json:"nonce"`       // of RenewalNonce
	Proof       []byte `json:"proof"`       // ca.SignRenewal with the key of the present certificate
}

// Origin says where the holder of a certificate renews it. It is not secret.
type Origin struct {
	Authority string   `json:"authority" yaml:"authority"`
	Members   []string `json:"members" yaml:"members"`                       // HOST:PORT of public ports
	Roots     []string `json:"roots" yaml:"roots"`                           // SHA-256 of the certificates that the members' own ones end with, hexadecimal
	Cluster   string   `json:"cluster,omitempty" yaml:"cluster,omitempty"`   // the ID of the members' cluster
	Standbys  []string `json:"standbys,omitempty" yaml:"standbys,omitempty"` // HOST:PORT of public ports that open at a failover
	Former    []string `json:"former,omitempty" yaml:"former,omitempty"`     // Members before the last failover, which an admin can undo
}

// Text returns the content of renew.yaml.
func (o Origin) Text() ([]byte, error) {
	text, err := yaml.Marshal(o)
	return append([]byte("# Where this certificate is renewed: `holdfast ca renew`, or by itself with `holdfast cert agent`. Not secret.\n"), text...), err
}

// Trust is what a host needs to go on trusting an authority and the members. Anybody may read it.
type Trust struct {
	CA    string   `json:"ca"`    // PEM: for relying parties, as in ca.pem
	Roots []string `json:"roots"` // as in Origin
	// Lists are the names under which the revocation lists are served that count for certificates of this authority: its own, and that of
	// the one that it has replaced. Earlier releases do not have the field.
	Lists []string `json:"lists,omitempty"`
	// Deltas are those of Lists that have a delta list.
	Deltas []string `json:"deltas,omitempty"`
	// Replaced has authorities that this one has replaced, PEM. Whoever holds a certificate of theirs should renew it now. They are not to be trusted.
	Replaced string `json:"replaced,omitempty"`

	// The rest says where the cluster is. Earlier releases do not send it.

	Cluster   string   `json:"cluster,omitempty"`
	Members   []string `json:"members,omitempty"`   // as in Origin
	Standbys  []string `json:"standbys,omitempty"`  // as in Origin
	Partial   bool     `json:"partial,omitempty"`   // Members lacks members that have not answered since this member started
	Endpoints []string `json:"endpoints,omitempty"` // client URLs, for the cluster's own issuers only
	Ancestors []string `json:"ancestors,omitempty"` // the clusters that this cluster has taken over from
	Stale     bool     `json:"stale,omitempty"`     // the member has no leader, so all of this may be out of date
	TakenOver bool     `json:"takenOver,omitempty"` // another cluster has taken over
	Successor string   `json:"successor,omitempty"` // the ID of that cluster
	Dismissed []string `json:"dismissed,omitempty"` // lost successors, from which an admin has returned to this cluster
}
