package authority

import (
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// DescribeUse returns a phrase for messages that describes how a row of SpaceCA shows the cluster
// to be in use, or "" if the row does not indicate use. system is the name of the cluster's own
// principal.
func DescribeUse(kv *mvcc.KV, system string) (string, error) {
	key := string(kv.Key)
	if row, _ := caspace.Find(key); row.Is(caspace.Incidental) {
		return "", nil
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
