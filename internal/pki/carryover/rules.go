package carryover

import "holdfast.dev/holdfast/internal/store/caspace"

// A Rule combines a later version of a row with the restored version, or reports the change. It
// must tolerate versions in any order, and duplicates.
type Rule func(*Merger, Change) error

// RuleFor returns the rule for the rows that are declared with prefix, or nil if this package has
// none. docs/reference/restore.md describes the rules for operators.
func RuleFor(prefix string) Rule { return rules[prefix] }

var rules = map[string]Rule{
	caspace.KMSKeyRows:          (*Merger).kmsKey,
	caspace.CurrentKMSKeyRow:    (*Merger).currentKMSKey,
	caspace.PreviousKMSKeyRows:  (*Merger).previousKMSKey,
	caspace.DisabledKMSKeyRows:  (*Merger).disabledKMSKey,
	caspace.SecretRotationRow:   (*Merger).clusterSecret,
	caspace.RevokedRows:         (*Merger).revocation,
	caspace.CompromisedRows:     (*Merger).compromisedKey,
	caspace.CutoffRows:          (*Merger).cutoff,
	caspace.RenewalChainRows:    (*Merger).renewals,
	caspace.JoinSecretRows:      (*Merger).joinSecret,
	caspace.DeniedMemberRows:    (*Merger).deniedMembers,
	caspace.GrantRows:           (*Merger).grant,
	caspace.RemovedNameRows:     (*Merger).withdrawal,
	caspace.WithdrawnRows:       (*Merger).withdrawal,
	caspace.ACMEAccountRows:     (*Merger).acmeAccount,
	caspace.ACMEKeyRows:         (*Merger).acmeKey,
	caspace.ACMEExternalRows:    (*Merger).acmeExternalKey,
	caspace.SwarmRows:           (*Merger).swarmMove,
	caspace.SwarmNodeRows:       (*Merger).swarmNode,
	caspace.AuthorityRows:       (*Merger).namedCA,
	caspace.IssuedRows:          (*Merger).certificate,
	caspace.GrantedRows:         (*Merger).certificateIndex,
	caspace.UnrecordedRows:      (*Merger).certificateIndex,
	caspace.HeldByRows:          (*Merger).certificateIndex,
	caspace.ReminderRows:        (*Merger).certificateIndex,
	caspace.ACMEIssuedRows:      (*Merger).certificateIndex,
	caspace.LatestRows:          (*Merger).latestCertificate,
	caspace.ExportedRows:        (*Merger).certificateIndex,
	caspace.CRLRows:             (*Merger).crlNumber,
	caspace.DeltaRows:           (*Merger).crlNumber,
	caspace.CRLFloorRows:        (*Merger).crlNumber,
	caspace.ClusterRotationRow:  (*Merger).clusterCARotation,
	caspace.ServicesRotationRow: (*Merger).servicesRotation,
	caspace.ACMESettingsRows:    (*Merger).enrollmentSettings,
	caspace.ESTSettingsRows:     (*Merger).enrollmentSettings,
	caspace.RootRows:            (*Merger).withIssuers,
	caspace.IssuerKeyRows:       (*Merger).withIssuers,
}
