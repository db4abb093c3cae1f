package authority

import (
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/pki/certlog"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// builtinRowPrefixes returns the key prefixes in SpaceCA that do not indicate use of the cluster.
// The prefixes cover the rows that a single-member cluster creates automatically, and rows that are
// meaningless without the cluster, such as tokens and the metadata of manual backups.
func builtinRowPrefixes() []string {
	return []string{
		"root/", "secret/issuer/", "secret/root/", "secret/gossip", "gossip-address/", "pin/", "crl/", "crl-floor/", "changed/", "journal/", heldByPrefix, requestPrefix, tokenPrefix,
		"encryption/", "secret/encryption/", rotationKey, adoptedPrefix, "secret/backup/signer", "backup/signer", "backup/newest", "backup/root-key",
		"backup/recovery-withdrawn", "backup/recovery-pending", usedPrefix, stalePrefix, lastApplyKey, renewalChainPrefix, hostPrefix, sparedKey, keySlotPrefix, certlog.Rows, certlog.KeyRow, joinSecretPrefix, deniedMemberPrefix, removalReviewKey, removedNamePrefix, cutoffPrefix, withdrawnPrefix,
	}
}

// DescribeUse returns a phrase for messages that describes how a row of SpaceCA shows the cluster
// to be in use, or "" if the row does not indicate use. system is the name of the cluster's own
// principal.
func DescribeUse(kv *mvcc.KV, system string) (string, error) {
	key := string(kv.Key)
	for _, own := range builtinRowPrefixes() {
		if strings.HasPrefix(key, own) {
			return "", nil
		}
	}
	kind, name, _ := strings.Cut(key, "/")
	switch kind {
	case "authority":
		return "the CA " + name, nil
	case "issued":
		var r issuedRecord
		if err := caspace.Decode(kv, &r); err != nil || r.By == system {
			return "", err
		}
		return fmt.Sprintf("a certificate for %q", r.Subject), nil
	case "revoked":
		var r revokedRecord
		if err := caspace.Decode(kv, &r); err != nil || r.By == system {
			return "", err
		}
		return "a revoked certificate", nil
	case "standby":
		return "the standby " + name, nil
	case "backup":
		switch name {
		case "recovery":
			return "a recovery code for its backups", nil
		case "schedule":
			return "a backup schedule", nil
		}
	case "kms":
		return "KMS keys for API servers", nil
	case "grant":
		return "a certificate grant", nil
	case "grantee", "granted", "exported", "unrecorded", "oidc", "compromised", "acme", "est", "secret": // each of these accompanies a row that is already reported
		return "", nil
	}
	return "data of the kind " + kind, nil
}
