package pkitypes

import (
	"time"
)

// IssuedInfo is one certificate of an authority's index.
type IssuedInfo struct {
	Authority string     `json:"authority,omitempty"` // in lists of several
	Serial    string     `json:"serial"`
	Status    string     `json:"status"` // valid, expired or revoked
	Subject   string     `json:"subject"`
	Names     []string   `json:"names,omitempty"`
	Profile   string     `json:"profile"`
	Member    string     `json:"member,omitempty"` // the member that has it, or on whose host it is
	NotBefore time.Time  `json:"notBefore"`
	NotAfter  time.Time  `json:"notAfter"`
	By        string     `json:"by"`
	Grant     string     `json:"grant,omitempty"` // the id of the grant that it was issued with
	RevokedAt *time.Time `json:"revokedAt,omitempty"`
	Reason    string     `json:"reason,omitempty"`
	RevokedBy string     `json:"revokedBy,omitempty"`
	PEM       string     `json:"pem,omitempty"`

	Connections []Connections `json:"connections,omitempty"` // in lists of those that are in use
}

// Connections are the live connections that one host has made to a port of a member with one certificate.
type Connections struct {
	Member string `json:"member"`
	Port   string `json:"port"` // client, peer, metrics, discovery or signing
	From   string `json:"from"`
	Count  int    `json:"count"`
}

// IssuedPage is a page of an authority's index, by serial number. Next is the start of the next page; it is empty on the last page.
type IssuedPage struct {
	Certificates []IssuedInfo `json:"certificates"`
	Next         string       `json:"next,omitempty"`
}

// Ending is a certificate that ends soon, or has ended, and that nobody has renewed.
type Ending struct {
	Authority string
	Over      bool // the authority has ended, so another one has to replace the certificate
	IssuedInfo

	// UngrantedName is the common name of the certificate if its grant does not allow that name, in
	// which case the certificate cannot be renewed.
	UngrantedName string
}

// Credential is something that gives its holder access now. It contains no secret.
type Credential struct {
	ID        string    `json:"id"` // the argument of `holdfast credential revoke`
	Kind      string    `json:"kind"`
	Subject   string    `json:"subject,omitempty"`
	Authority string    `json:"authority,omitempty"`
	Via       string    `json:"obtained,omitempty"` // of a certificate: admin, host, grant, oidc, acme or swarm
	Created   time.Time `json:"created,omitzero"`
	By        string    `json:"by,omitempty"`
	Parent    string    `json:"parent,omitempty"` // ISSUER/SERIAL of the certificate that has created it
	Expires   time.Time `json:"expires,omitzero"`
	LastUsed  time.Time `json:"lastUsed,omitzero"`
	Renewable bool      `json:"renewable,omitempty"`
	Member    string    `json:"member,omitempty"` // on whose host it is
	Serial    string    `json:"serial,omitempty"` // of the admin certificate of a standby
	Shared    bool      `json:"shared,omitempty"` // every member can read its secret
}

// CredentialQuery selects credentials. The zero value selects all but the certificates of named CAs.
type CredentialQuery struct {
	Kind   string
	By     string   // the name of the creator
	Admins []string // serial numbers of admin certificates: one of them, or a renewal, is the creator
	Shared bool     // only those that are Credential.Shared
	From   string   // CredentialPage.Next
}

// CredentialPage is a page of credentials. It can be empty although Next is not.
type CredentialPage struct {
	Credentials []Credential `json:"credentials"`
	Next        string       `json:"next,omitempty"`
}
