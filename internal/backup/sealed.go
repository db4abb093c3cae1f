package backup

// SealedRows returns the rows that are encrypted with the cluster secret, mapped to their purposes.
func SealedRows() map[string]string {
	return map[string]string{sealedSignerRow: signerPurpose, credentialsRow: credentialsPurpose}
}
