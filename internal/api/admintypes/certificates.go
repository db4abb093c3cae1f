package admintypes

import (
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/idtoken"
)

// SignBody is the request for a certificate.
type SignBody struct {
	Profile string         `json:"profile"`
	CSR     string         `json:"csr"`               // PEM
	Subject string         `json:"subject,omitempty"` // defaults to the subject in the CSR
	Hosts   []string       `json:"hosts,omitempty"`   // defaults to the hosts in the CSR
	Life    certs.Duration `json:"life,omitempty"`

	// Existing is a PEM certificate. If it is set, nothing is issued, and the response contains that
	// certificate if it is valid and matches the request.
	Existing string `json:"existing,omitempty"`
}

// SignAnswer contains an issued certificate.
type SignAnswer struct {
	Certificate string    `json:"certificate"` // PEM chain, leaf first, without the root
	CA          string    `json:"ca"`          // PEM certificate of the CA, for relying parties
	Subject     string    `json:"subject"`
	Serial      string    `json:"serial"`
	NotBefore   time.Time `json:"notBefore"`
	NotAfter    time.Time `json:"notAfter"`
	Notes       []string  `json:"notes,omitempty"`
	Repeated    bool      `json:"repeated,omitempty"`
	// Renew tells the holder where to renew the certificate. It is nil if the certificate cannot be
	// renewed.
	Renew *pkitypes.Origin `json:"renew,omitempty"`
}

// RevokeBody selects the certificates to revoke by one of Serial, Certificate or CommonName.
type RevokeBody struct {
	Serial      string `json:"serial,omitempty"`
	Certificate string `json:"certificate,omitempty"` // PEM
	CommonName  string `json:"commonName,omitempty"`
	Reason      string `json:"reason,omitempty"`
	Force       bool   `json:"force,omitempty"`
}

// RevokeAnswer lists the revoked certificates.
type RevokeAnswer struct {
	Revoked []pkitypes.Revoked `json:"revoked"`
}

// Connected lists the certificates that have open connections to the members.
type Connected struct {
	// Certificates holds the connections by CA and serial number. In requests between members, the
	// CA is identified by the digest of the issuer's key.
	Certificates map[string]map[string][]pkitypes.Connections `json:"certificates"`
	// Missing maps each member that did not report its connections to the cause of the failure.
	Missing map[string]string `json:"missing,omitempty"`
}

// RevokeCredentialBody is the request to revoke a join token, an ACME account or an external
// account key. Certificates and grants have separate routes.
type RevokeCredentialBody struct {
	ID string `json:"id"`
	// Certificates also revokes a page of the certificates that an ACME account has ordered.
	Certificates bool `json:"certificates,omitempty"`
	RevokeGrantBody
}

// GrantBody is the request to create a grant for a CA.
type GrantBody struct {
	To     string          `json:"to"`
	Client bool            `json:"client,omitempty"` // if true, To is the common name of a client certificate; if false, the response contains a token
	CFSSL  bool            `json:"cfssl,omitempty"`  // return a cfssl auth key instead of a token
	OIDC   *idtoken.Issuer `json:"oidc,omitempty"`   // holders present tokens from this issuer; the response contains no secret
	Limits certs.Limits    `json:"limits"`
	Life   certs.Duration  `json:"life"`
	Uses   int             `json:"uses,omitempty"`

	// Name declares a client or OIDC grant: the request updates the grant with that name if it
	// exists, and fails if it was revoked. Life then counts from the creation of the grant.
	Name    string    `json:"name,omitempty"`
	Expires time.Time `json:"expires,omitzero"` // with Name, an alternative to Life

	// DryRun creates nothing, and tests only the caller's permission and the OIDC issuer.
	DryRun bool `json:"dryRun,omitempty"`

	// Existing creates nothing, and returns the client's grant if it is usable and has these settings.
	Existing bool `json:"existing,omitempty"`
}

// RevokeGrantBody is the request to revoke a page of the certificates issued under a grant.
type RevokeGrantBody struct {
	Reason string `json:"reason,omitempty"`
	From   string `json:"from,omitempty"`
}

// RequestBody is a certificate request that is authenticated by a token.
type RequestBody struct {
	Token     string `json:"token,omitempty"`
	OIDCToken string `json:"oidcToken,omitempty"` // alternative to Token
	Authority string `json:"authority,omitempty"` // defaults to the token's CA
	SignBody
}

// NonceAnswer contains the nonce that a renewal or a check-in must sign.
type NonceAnswer struct {
	Nonce []byte `json:"nonce"`
}

// FindCertificatesBody names up to pkitypes.MaxListed certificates to describe.
type FindCertificatesBody struct {
	Certificates []pkitypes.CertificateName `json:"certificates"`
}

// TryRevokeBody is the request for a dry run of the revocation of one serial number.
type TryRevokeBody struct {
	Serial string `json:"serial"`
	Reason string `json:"reason,omitempty"`
}
