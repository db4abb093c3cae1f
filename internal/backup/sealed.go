package backup

import "holdfast.dev/holdfast/internal/store/caspace"

// SealedRows returns the rows that are encrypted with the cluster secret, mapped to their purposes.
func SealedRows() map[string]string {
	return map[string]string{caspace.SealedSignerRow: signerPurpose, caspace.BackupCredentialsRow: credentialsPurpose}
}
