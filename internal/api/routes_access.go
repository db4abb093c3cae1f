package api

import (
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Routes about identities, their credentials and the audit log.
var (
	ListAccess = get[AccessQuery, admintypes.AccessList]("ListAccess", "access", Server|Etcd, readAccess,
		"Lists the identities that have access to the cluster.", noSubjects)
	ShowSelf = get[None, admintypes.AccessSelf]("ShowSelf", "access/self", Server|Etcd, anyCaller,
		"Describes the caller and its permissions.", noSubjects)
	AddAccess = post[admintypes.AccessAdd, admintypes.AccessAdded]("AddAccess", "access/add", Server|Etcd, manageAccess,
		"Adds or updates a subject or an etcd user.", noSubjects)
	RemoveAccess = post[admintypes.AccessRemove, admintypes.AccessRemoved]("RemoveAccess", "access/remove", Server|Etcd, manageAccess,
		"Ends all access of an identity.", noSubjects)
	RecordApply = post[admintypes.ApplyOutcome, Empty]("RecordApply", "access/applied", Server, inHandler(policy.AccessManage),
		"Records the outcome of `holdfast apply` for the status.")
	ListDeclarations = get[None, admintypes.Declarations]("ListDeclarations", "access/declarations", Server, need(policy.AccessRead),
		"Lists the files of `holdfast apply` that have declared each subject and grant.")
	SetDeclarations = post[admintypes.Declarations, Empty]("SetDeclarations", "access/declare", Server, inHandler(policy.AccessManage),
		"Records the files of `holdfast apply` that have declared some subjects and grants.")
	CheckAccess = post[admintypes.AccessCheck, admintypes.AccessDecision]("CheckAccess", "access/check", members, readAccess,
		"Explains whether an identity has a permission.")
	ListCredentials = get[pkitypes.CredentialQuery, pkitypes.CredentialPage]("ListCredentials", "credentials", members, readCAs.in(Etcd|Consul, policy.SnapshotRead),
		"Lists a page of credentials.")
	RevokeCredential = post[admintypes.RevokeCredentialBody, pkitypes.RevokedPage]("RevokeCredential", "credentials/revoke", members, revokeCredentials,
		"Revokes a join token, a join secret, a Consul token, a backup recipient, an ACME account or an ACME key.")
	ReadAudit = get[admintypes.AuditQuery, Raw]("ReadAudit", "audit", members, inHandler(policy.AuditRead),
		"Streams the member's audit log as JSON lines, with empty lines as keepalives and a report or an error as the last line.", stream, strict)
	AuditKey = get[None, admintypes.AuditReport]("AuditKey", "audit/key", members, need(policy.AuditRead),
		"Returns the key that verifies the member's audit log.")
	SearchAudit = get[admintypes.AuditSearch, audit.Found]("SearchAudit", "audit/search", members, inHandler(policy.AuditRead),
		"Returns the newest events of the member's audit log that match a filter.", strict)
)

var (
	anyCaller         = open("Every caller that the listener accepts is admitted.")
	readAccess        = inHandler(policy.AccessRead).in(Etcd, policy.AuthAdmin)
	manageAccess      = inHandler(policy.AccessManage).in(Etcd, policy.AuthAdmin)
	revokeCredentials = inHandler(policy.CARevoke).in(Etcd|Consul, policy.SnapshotRead).
				but("Under `holdfast server`, only admins can revoke tokens and backup recipients.")
	noSubjects = refusedIn(Consul, admintypes.ErrConsulAgent)
)

// AccessQuery selects identities.
type AccessQuery struct {
	Name    string `query:"name"`         // empty selects all identities
	Removed bool   `query:"removed,flag"` // also list the names that have been removed
}
