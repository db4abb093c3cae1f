package pkitypes

import (
	"strings"
	"time"
)

// An export target is a credential through which data or keys leave the cluster. Its holder needs no
// connection of an admin, so it outlives the admin who added it.
const (
	KindBackupRecipient   = "backup-recipient"
	KindBackupDestination = "backup-destination"
	KindBackupCode        = "backup-recovery-code"
	KindStandby           = "standby"
	KindKeySlot           = "key-slot"
	KindAuditDestination  = "audit-destination"
	KindCAExport          = "ca-export"
)

// ExportTargetKinds lists the kinds of export targets.
func ExportTargetKinds() []string {
	return []string{KindBackupRecipient, KindBackupDestination, KindBackupCode, KindStandby, KindKeySlot, KindAuditDestination, KindCAExport}
}

// Addition records who added an export target. The zero value means that this is unknown.
type Addition struct {
	By      string    `json:"by,omitempty"`
	Parent  string    `json:"parent,omitempty"` // ISSUER/SERIAL of the certificate of By
	Created time.Time `json:"created,omitzero"`
}

// ExportTarget describes the export target with the ID kind/name.
func (a Addition) ExportTarget(kind, name, subject, removal string) Credential {
	return Credential{ID: kind + "/" + name, Kind: kind, Subject: subject, By: a.By, Parent: a.Parent, Created: a.Created, Removal: removal}
}

// CreatedBy reports whether name is the certificate name, the etcd user or the accessor ID of the
// ACL token that created c.
func (c *Credential) CreatedBy(name string) bool {
	return c.By == name || strings.HasPrefix(c.By, name+" (user ") || strings.HasSuffix(c.By, " (user "+name+")") || strings.HasSuffix(c.By, " (token "+name+")")
}

// Unattributed reports whether c is an export target that any admin could have added.
func (c *Credential) Unattributed() bool { return c.Removal != "" && c.By == "" }

// MatchesCreator reports whether c satisfies q.By and q.Unattributed.
func (q *CredentialQuery) MatchesCreator(c *Credential) bool {
	return q.By == "" || c.CreatedBy(q.By) || q.Unattributed && c.Unattributed()
}
