package api

import (
	"encoding/json"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// Holdfast's own routes of the public port, which requires no client certificate. The port also
// serves ACME, EST and the cfssl API.
var (
	Live = get[None, Raw]("Live", "/livez", Public, anyCaller,
		"Reports that the member is running.", media("text/plain"))
	Roots = get[None, Raw]("Roots", "/v1/root", Public, anyCaller,
		"Returns the root certificate or, during a rotation, both roots with the signing root first.", media("application/x-pem-file"))
	PublicCRL = get[CRLQuery, Raw]("PublicCRL", "/v1/crl/{file}", Public, anyCaller,
		"Returns the CRL of a CA, as the file NAME.crl.", crl)
	Trust = get[None, pkitypes.Trust]("Trust", "/v1/trust/{name}", Public, anyCaller,
		"Returns the trust bundle of a CA and the addresses of the members.")
	PublicSPIFFEBundle = get[None, json.RawMessage]("PublicSPIFFEBundle", "/v1/spiffe/{name}", Public, anyCaller,
		"Returns the trust bundle of a CA in SPIFFE format.")
	ClusterID = get[None, admintypes.ClusterAnswer]("ClusterID", "/v1/join", Public, anyCaller,
		"Identifies the cluster that accepts new members at this address.")
	Join = post[pkitypes.JoinRequest, pkitypes.JoinResponse]("Join", "/v1/join", Public, open("The request must contain a join token."),
		"Admits a new member.")
	RequestCertificate = post[admintypes.RequestBody, admintypes.SignAnswer]("RequestCertificate", "/v1/sign", Public, open("The request must contain a request token or an OIDC token."),
		"Issues a certificate under a grant.")
	Nonce = get[None, admintypes.NonceAnswer]("Nonce", "/v1/renew", Public, anyCaller,
		"Returns a nonce that is valid for a renewal or a check-in within 30 seconds.", noStore)
	Renew = post[pkitypes.RenewRequest, admintypes.SignAnswer]("Renew", "/v1/renew", Public, keyHolders,
		"Renews a certificate.")
	CheckIn = post[pkitypes.CheckIn, Empty]("CheckIn", "/v1/check-in", Public, keyHolders,
		"Records which trust bundle a certificate's host has installed.")
)

var keyHolders = open("The request must be signed with the certificate's key.")

// CRLQuery is the request for a CRL.
type CRLQuery struct {
	// Present selects the CRL of the current signing key, even at a URL that appears in certificates
	// of the previous key.
	Present bool `query:"present,flag"`
}
