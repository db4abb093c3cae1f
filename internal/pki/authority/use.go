package authority

import (
	"encoding/json"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/pki/certlog"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// ownRows are the beginnings of the keys in SpaceCA that a cluster of one member has without anybody's doing, and of those that mean nothing
// to anybody once the cluster ends: tokens, and what belongs to a backup that was made by hand.
func ownRows() []string {
	return []string{
		"root/", "secret/issuer/", "secret/root/", "secret/gossip", "gossip-address/", "pin/", "crl/", "crl-floor/", "changed/", "journal/", heldByPrefix, requestPrefix, tokenPrefix,
		"encryption/", "secret/encryption/", rotationKey, adoptedPrefix, "secret/backup/signer", "backup/signer", "backup/newest", "backup/root-key",
		"backup/recovery-withdrawn", usedPrefix, linePrefix, hostPrefix, sparedKey, certlog.Rows, certlog.KeyRow,
	}
}

// UseOf says what a row of SpaceCA shows that somebody uses the cluster for, as a message names it; empty: it shows nothing. system is the name
// of the cluster's own doing.
func UseOf(kv *mvcc.KV, system string) (string, error) {
	key := string(kv.Key)
	for _, own := range ownRows() {
		if strings.HasPrefix(key, own) {
			return "", nil
		}
	}
	kind, name, _ := strings.Cut(key, "/")
	switch kind {
	case "authority":
		return "the authority " + name, nil
	case "issued":
		var r issuedRecord
		if err := json.Unmarshal(kv.Value, &r); err != nil {
			return "", fmt.Errorf("the row %s: %w", key, err)
		}
		if r.By == system {
			return "", nil
		}
		return fmt.Sprintf("a certificate for %q", r.Subject), nil
	case "revoked":
		var r revokedRecord
		if err := json.Unmarshal(kv.Value, &r); err != nil {
			return "", fmt.Errorf("the row %s: %w", key, err)
		}
		if r.By == system {
			return "", nil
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
		return "keys for API servers", nil
	case "grant":
		return "a grant of certificates", nil
	case "grantee", "granted", "oidc", "compromised", "acme", "est", "secret": // each stands beside a row that was named
		return "", nil
	}
	return "data of the kind " + kind, nil
}
