package pkitypes

import (
	"time"
)

// IssuedInfo describes a certificate that a CA has issued.
type IssuedInfo struct {
	Authority string     `json:"authority,omitempty"` // set in listings that cover several CAs
	Serial    string     `json:"serial"`
	Status    string     `json:"status"` // valid, expired or revoked
	Subject   string     `json:"subject"`
	Names     []string   `json:"names,omitempty"`
	Profile   string     `json:"profile"`
	Member    string     `json:"member,omitempty"` // the member that holds the certificate or on whose host the certificate is stored
	NotBefore time.Time  `json:"notBefore"`
	NotAfter  time.Time  `json:"notAfter"`
	By        string     `json:"by"`
	Grant     string     `json:"grant,omitempty"` // ID of the grant under which the certificate was issued
	RevokedAt *time.Time `json:"revokedAt,omitempty"`
	Reason    string     `json:"reason,omitempty"`
	RevokedBy string     `json:"revokedBy,omitempty"`
	PEM       string     `json:"pem,omitempty"`

	Connections []Connections `json:"connections,omitempty"` // set in listings of certificates in use
}

// Connections counts the open connections from one host to one port of a member that use the same
// certificate.
type Connections struct {
	Member string `json:"member"`
	Port   string `json:"port"` // client, peer, metrics, discovery or signing
	From   string `json:"from"`
	Count  int    `json:"count"`
}

// IssuedPage is a page of a CA's certificates, ordered by serial number. Next is the start of the
// next page, and is empty on the last page.
type IssuedPage struct {
	Certificates []IssuedInfo `json:"certificates"`
	Next         string       `json:"next,omitempty"`
}

// ExpiringCertificate is a certificate that expires soon or has expired, and has not been renewed.
type ExpiringCertificate struct {
	Authority string
	Over      bool // the CA is disabled, so another CA must issue the replacement
	IssuedInfo

	// UngrantedName is the common name of the certificate if its grant does not allow that name, in
	// which case the certificate cannot be renewed.
	UngrantedName string
}

// Credential describes a certificate, token, key or grant that currently gives its holder access.
// It contains no secret.
type Credential struct {
	ID        string    `json:"id"` // the argument of `holdfast credential revoke`
	Kind      string    `json:"kind"`
	Subject   string    `json:"subject,omitempty"`
	Authority string    `json:"authority,omitempty"`
	Via       string    `json:"obtained,omitempty"` // how a certificate was obtained: admin, host, grant, oidc, acme or swarm
	Created   time.Time `json:"created,omitzero"`
	By        string    `json:"by,omitempty"`
	Parent    string    `json:"parent,omitempty"` // ISSUER/SERIAL of the creator's certificate
	Expires   time.Time `json:"expires,omitzero"`
	LastUsed  time.Time `json:"lastUsed,omitzero"`
	Renewable bool      `json:"renewable,omitempty"`
	Member    string    `json:"member,omitempty"`  // the member whose host holds the credential
	Serial    string    `json:"serial,omitempty"`  // serial number of a standby's admin certificate
	Shared    bool      `json:"shared,omitempty"`  // whether every member can read the credential's secret
	Removal   string    `json:"removal,omitempty"` // how to remove an export target, as an instruction; empty for other kinds

	// RenewalsOnly marks a grant that accepts no more requests, but whose certificates can be renewed.
	RenewalsOnly bool `json:"renewalsOnly,omitempty"`
}

// CredentialQuery selects credentials. The zero value selects all credentials, but of the
// certificates of named CAs only those that can obtain another certificate without a grant.
type CredentialQuery struct {
	Kind   string   `query:"kind"`
	By     string   `query:"by"`          // the name of the creator
	Admins []string `query:"admin"`       // serial numbers of admin certificates; selects credentials created with these certificates or their renewals
	Shared bool     `query:"shared,flag"` // select only credentials with Credential.Shared set
	From   string   `query:"from"`        // CredentialPage.Next of the previous page

	ExportTargets bool `query:"outlets,flag"`      // select only the kinds in ExportTargetKinds
	Unattributed  bool `query:"unattributed,flag"` // with By, also select the export targets whose creator is unknown
}

// CredentialPage is a page of credentials. A page can be empty even if Next is set.
type CredentialPage struct {
	Credentials []Credential `json:"credentials"`
	Next        string       `json:"next,omitempty"`
	// Unlisted names the members that did not report their export targets. It is set on the last page.
	Unlisted []string `json:"unlistedMembers,omitempty"`
}
