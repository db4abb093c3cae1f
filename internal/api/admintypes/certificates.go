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
	Subject string         `json:"subject,omitempty"` // empty: the one in the CSR
	Hosts   []string       `json:"hosts,omitempty"`   // empty: those in the CSR
	Life    certs.Duration `json:"life,omitempty"`
}

// SignAnswer contains the certificate.
type SignAnswer struct {
	Certificate string    `json:"certificate"` // PEM, leaf first, then the issuers below the root
	CA          string    `json:"ca"`          // PEM: the authority's own certificate, for relying parties
	Subject     string    `json:"subject"`
	Serial      string    `json:"serial"`
	NotBefore   time.Time `json:"notBefore"`
	NotAfter    time.Time `json:"notAfter"`
	Notes       []string  `json:"notes,omitempty"`
	Repeated    bool      `json:"repeated,omitempty"`
	// Renew says where the holder renews the certificate; nil: nowhere.
	Renew *pkitypes.Origin `json:"renew,omitempty"`
}

// RevokeBody selects the certificates to revoke, with one of Serial, Certificate and CommonName.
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

// Connected tells which certificates are in use at the members' ports.
type Connected struct {
	// Certificates has their connections by authority and serial number. Members tell each other the digest of the issuer's key for the authority.
	Certificates map[string]map[string][]pkitypes.Connections `json:"certificates"`
	// Missing are the members that have not told theirs, each with the reason.
	Missing map[string]string `json:"missing,omitempty"`
}

// RevokeCredentialBody revokes a join token, an ACME account or an external account key. Certificates
// and grants have routes of their own.
type RevokeCredentialBody struct {
	ID string `json:"id"`
	// Certificates also revokes a page of the certificates that an ACME account has ordered.
	Certificates bool `json:"certificates,omitempty"`
	RevokeGrantBody
}

// GrantBody is the request for a grant of one authority.
type GrantBody struct {
	To     string          `json:"to"`
	Client bool            `json:"client,omitempty"` // To is the common name of a client certificate; otherwise the answer has a token
	CFSSL  bool            `json:"cfssl,omitempty"`  // the answer has an auth key for cfssl instead
	OIDC   *idtoken.Issuer `json:"oidc,omitempty"`   // the holders show tokens of this issuer; the answer has no secret
	Limits certs.Limits    `json:"limits"`
	Life   certs.Duration  `json:"life"`
	Uses   int             `json:"uses,omitempty"`
}

// RevokeGrantBody revokes a page of the certificates that were issued with a grant.
type RevokeGrantBody struct {
	Reason string `json:"reason,omitempty"`
	From   string `json:"from,omitempty"`
}

// RequestBody is the request for a certificate by the holder of a token.
type RequestBody struct {
	Token     string `json:"token,omitempty"`
	OIDCToken string `json:"oidcToken,omitempty"` // in place of Token
	Authority string `json:"authority,omitempty"` // empty: that of the token
	SignBody
}

// NonceAnswer contains the nonce that a renewal or a check-in must sign.
type NonceAnswer struct {
	Nonce []byte `json:"nonce"`
}
