package api

import (
	"encoding/json"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Routes about certificate authorities (CAs).
var (
	ListCAs = get[None, CAList]("ListCAs", "ca/authorities", Server, readCAs,
		"Lists the CAs, except for the cluster's roots.").UpTo(512 << 20) // a few KiB for each CA
	CreateCA = post[admintypes.CreateBody, pkitypes.Info]("CreateCA", "ca/authorities", Server, inHandler(policy.CAManage),
		"Creates a named CA.", noCA, slow) // it may generate an RSA key
	ShowCA = get[None, pkitypes.Info]("ShowCA", "ca/authorities/{name}", Server, readCAs,
		"Describes a CA.")
	AcceptCA = post[admintypes.AcceptBody, pkitypes.Info]("AcceptCA", "ca/authorities/{name}/accept", Server, manageCA,
		"Installs the certificate that an external CA has issued for a named CA.")
	ConfirmCA = post[Empty, pkitypes.Info]("ConfirmCA", "ca/authorities/{name}/confirm", Server, manageCA,
		"Records that the copies of a CA's earlier ca.pem have been replaced.")
	SetPolicy = post[admintypes.PolicyBody, pkitypes.Info]("SetPolicy", "ca/authorities/{name}/policy", Server, manageCA,
		"Replaces the policy of a CA.")
	TryPolicy = post[admintypes.PolicyBody, pkitypes.PolicyTrial]("TryPolicy", "ca/authorities/{name}/policy/try", Server, readCAs,
		"Reports which existing certificates a policy would reject.")
	SetDeltaCRL = post[pkitypes.DeltaSettings, pkitypes.Info]("SetDeltaCRL", "ca/authorities/{name}/delta", Server, manageCA,
		"Configures the delta CRLs of a CA.")
	DisableCA = post[admintypes.EndBody, pkitypes.Info]("DisableCA", "ca/authorities/{name}/end", Server, manageCA,
		"Stops a CA from issuing certificates, or undoes that.")
	FreshCRL = get[None, Raw]("FreshCRL", "ca/authorities/{name}/crl", Server, readCAs,
		"Returns the CRL of a CA, or its delta CRL for NAME.delta, and reissues the CRL first if that is due.", crl, slow)
	SPIFFEBundle = get[None, json.RawMessage]("SPIFFEBundle", "ca/authorities/{name}/spiffe", Server, readCAs,
		"Returns the trust bundle of a CA in SPIFFE format.")
	OwnTrust = get[None, pkitypes.Trust]("OwnTrust", "trust", Server, anyCaller,
		"Returns the trust bundle for the issuer of the caller's certificate.", noCA)
	ShowACME = get[None, pkitypes.ACMEAnswer]("ShowACME", "ca/authorities/{name}/acme", Server, readCAs,
		"Returns the ACME settings and directories of a CA.", noCA)
	SetACME = post[admintypes.ACMEBody, pkitypes.ACMEAnswer]("SetACME", "ca/authorities/{name}/acme", Server, manageCA,
		"Replaces the ACME settings of a CA.", noCA)
	CreateACMEKey = post[None, pkitypes.ACMEKey]("CreateACMEKey", "ca/authorities/{name}/acme/keys", Server, manageCA,
		"Creates a key for ACME's external account binding.", noCA)
	ShowEST = get[None, admintypes.ESTAnswer]("ShowEST", "ca/authorities/{name}/est", Server, readCAs,
		"Returns the EST settings and addresses of a CA.")
	SetEST = post[admintypes.ESTBody, admintypes.ESTAnswer]("SetEST", "ca/authorities/{name}/est", Server, manageCA,
		"Replaces the EST settings of a CA.")
	ClusterRotation = get[RotationQuery, pkitypes.Rotation]("ClusterRotation", "ca/rotation", Server, readCAs,
		"Reports on the rotation of the cluster CA.")
	RotateClusterCA = post[admintypes.RotationBody, pkitypes.Rotation]("RotateClusterCA", "ca/rotation", Server, rotateKeys,
		"Performs one step of the rotation of the cluster CA.", noCA)
	CARotation = get[RotationQuery, pkitypes.Rotation]("CARotation", "ca/authorities/{name}/rotation", Server, readCAs,
		"Reports on the rotation of a named CA.")
	RotateCA = post[admintypes.RotationBody, pkitypes.Rotation]("RotateCA", "ca/authorities/{name}/rotation", Server, manageCA,
		"Performs one step of the rotation of a named CA.", noCA, slow) // it may generate an RSA key
	SwarmRoot = get[None, admintypes.SwarmRoot]("SwarmRoot", "ca/authorities/{name}/swarm-root", Server, manageCA,
		"Returns the certificate that a Docker swarm uses as its root.")
	MoveSwarm = post[admintypes.SwarmBody, admintypes.SwarmAnswer]("MoveSwarm", "ca/authorities/{name}/swarms/{id}", Server, manageCA,
		"Performs one step of migrating a Docker swarm to or from a CA.")
	BeginImport = post[admintypes.ImportBegin, pkitypes.Import]("BeginImport", "ca/authorities/{name}/import", Server, transferCA,
		"Begins the import of a CA.")
	ImportRecords = post[admintypes.ImportRecords, pkitypes.Import]("ImportRecords", "ca/authorities/{name}/import/{id}/records", Server, transferCA,
		"Adds certificate records to an import.")
	FinishImport = post[pkitypes.Portable, pkitypes.Import]("FinishImport", "ca/authorities/{name}/import/{id}/finish", Server, transferCA,
		"Completes the import of a CA.")
	ExportCA = get[ExportQuery, Raw]("ExportCA", "ca/authorities/{name}/export", Server, transferCA,
		"Streams an encrypted copy of a CA, including its key.", stream, strict)
)

// Routes about certificates and grants. Searches and dry runs have their own paths, because an
// earlier release would ignore a parameter.
var (
	Sign = post[admintypes.SignBody, admintypes.SignAnswer]("Sign", "ca/authorities/{name}/sign", Server, inHandler(policy.CAIssue).but("A client that holds a grant is also admitted. "+builtIn),
		"Issues a certificate.", noCA)
	Revoke = post[admintypes.RevokeBody, admintypes.RevokeAnswer]("Revoke", "ca/authorities/{name}/revoke", Server, inHandler(policy.CARevoke).but(builtIn),
		"Revokes certificates.", noCA)
	TryRevoke = post[admintypes.TryRevokeBody, pkitypes.RevocationPreview]("TryRevoke", "ca/authorities/{name}/revoke/try", Server, readCAs,
		"Reports what the revocation of a certificate would do.")
	ListIssued = get[IssuedQuery, pkitypes.IssuedPage]("ListIssued", "ca/authorities/{name}/certs", Server, readCAs,
		"Lists a page of the certificates of a CA.")
	SearchIssued = get[IssuedSearch, pkitypes.IssuedPage]("SearchIssued", "ca/authorities/{name}/certs/search", Server, readCAs,
		"Lists a page of the certificates of a CA that match a filter.")
	ShowCertificate = get[None, pkitypes.CertificateDetails]("ShowCertificate", "ca/authorities/{name}/certs/{id}", Server, readCAs,
		"Describes the certificate with a serial number.")
	ListCertificates = get[pkitypes.CertificateQuery, pkitypes.CertificatePage]("ListCertificates", "ca/certificates", Server, readCAs,
		"Lists a page of the certificates of all CAs by expiry time.")
	FindCertificates = post[admintypes.FindCertificatesBody, pkitypes.CertificatePage]("FindCertificates", "ca/certificates/find", Server, readCAs,
		"Describes the given certificates.")
	ListConnections = get[None, admintypes.Connected]("ListConnections", "connections", Server, readCAs,
		"Lists the certificates that have open connections to the members.")
	CreateGrant = post[admintypes.GrantBody, pkitypes.GrantAnswer]("CreateGrant", "ca/authorities/{name}/grants", Server, manageCA,
		"Grants the permission to request certificates from a CA.")
	ListGrants = get[GrantQuery, pkitypes.GrantPage]("ListGrants", "ca/grants", Server, readCAs,
		"Lists a page of grants.")
	RevokeGrant = post[Empty, pkitypes.Grant]("RevokeGrant", "ca/grants/{id}/revoke", Server, inHandler(policy.CARevoke),
		"Revokes a grant.")
	RevokeGranted = post[admintypes.RevokeGrantBody, pkitypes.RevokedPage]("RevokeGranted", "ca/grants/{id}/certificates", Server, inHandler(policy.CARevoke),
		"Revokes a page of the certificates of a revoked grant.")
	LogHead = get[LogQuery, pkitypes.LogHead]("LogHead", "ca/log/head", Server, readCAs,
		"Returns the newest checkpoint of the certificate log, with a consistency proof.")
	LogEntries = get[LogPage, pkitypes.LogEntries]("LogEntries", "ca/log/entries", Server, readCAs,
		"Returns a page of the certificate log, with inclusion proofs.")
	FindLogEntry = post[LogSearch, pkitypes.LogEntry]("FindLogEntry", "ca/log/find", Server, readCAs,
		"Returns the log entry of a certificate, with its inclusion proof.")
)

const builtIn = "Only admins can use the built-in CAs."

var (
	readCAs    = need(policy.CARead)
	manageCA   = inHandler(policy.CAManage).but(builtIn)
	transferCA = inHandler(policy.CATransfer)
	noCA       = refusedIn(Etcd, pkitypes.ErrNoAuthority)
	crl        = media("application/pkix-crl")
)

// CAList is a list of CAs.
type CAList struct {
	Authorities []pkitypes.Info `json:"authorities"`
}

// RotationQuery is the request for the state of a rotation.
type RotationQuery struct {
	Holders bool `query:"holders,flag"` // also list the holders that block the next step
}

// ExportQuery is the request for an export.
type ExportQuery struct {
	Recipients []string `query:"recipient"` // age recipients that can decrypt the export
}

// IssuedQuery selects a page of certificates.
type IssuedQuery struct {
	From string `query:"from"`     // the serial number at which the page starts
	PEM  bool   `query:"pem,flag"` // include the certificates themselves
}

// IssuedSearch is an IssuedQuery with a filter.
type IssuedSearch struct {
	IssuedQuery
	Within string `query:"within"` // the longest remaining lifetime, such as 30d
	Name   string `query:"name"`
	By     string `query:"by"` // the requester
}

// GrantQuery selects a page of grants.
type GrantQuery struct {
	Authority string `query:"authority"` // empty selects all CAs
	From      string `query:"from"`      // the ID at which the page starts
}

// LogQuery gives the size of the client's checkpoint, to which proofs refer.
type LogQuery struct {
	Size int64 `json:"-" query:"size,required" invalid:"the query parameter size must be a number of entries"`
}

// LogPage selects a page of log entries.
type LogPage struct {
	LogQuery
	From int64 `query:"from,required" invalid:"the query parameter from must be a number of entries"`
}

// LogSearch selects the log entry of a certificate.
type LogSearch struct {
	LogQuery
	Certificate []byte `json:"certificate"` // DER
}
