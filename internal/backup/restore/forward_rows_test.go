package restore

import (
	"reflect"
	"runtime"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// treatment describes what a restore does with a row, by the name of its merge function.
func treatment(key string) string {
	kind := kindOf(key)
	if kind.merge == nil {
		return "reverted"
	}
	var merge any = kind.merge
	if row, _ := caspace.Find(key); carryover.RuleFor(row.Prefix) != nil {
		merge = carryover.RuleFor(row.Prefix)
	}
	name := runtime.FuncForPC(reflect.ValueOf(merge).Pointer()).Name()
	name = name[strings.LastIndex(name, ".")+1:]
	if kind.tracked {
		name += " tracked"
	}
	if kind.local {
		name += " local"
	}
	return name
}

// TestReleasedRowsKeepTheirTreatment spells out the released prefixes, because backups contain them.
func TestReleasedRowsKeepTheirTreatment(t *testing.T) {
	t.Parallel()
	for want, prefixes := range map[string][]string{
		"gossipKey tracked":        {"secret/gossip", "gossip-keyring"},
		"recoveryCode tracked":     {"backup/recovery", "backup/recovery-withdrawn", "backup/recovery-pending"},
		"withRecoveryCode tracked": {"backup/signer", "secret/backup/signer", "backup/succession"},
		"reverted": {
			"backup/root-key", "secret/encryption/", "encryption/", "backup/deployment",
			"gossip-address/", "member-node/", "succession", "drill", "backup/lost", "backup/newest",
			"secret/backup/credentials", "secret/root/", "secret/authority/", "log/", "secret/log",
			"grantee/", "oidc/", "used/", "host/", "stale/", "last-apply", "rotation/spared",
			"delta-at/", "delta-kept/", "import/", "changed/", "journal/", "request/", "acme/order/",
			"acme/nonce/", "pin/", "adopted/", "key-slot/", "rotation/removed", "removals-reviewed",
			"token/",
		},
		"schedule tracked local":     {"backup/schedule"},
		"standby tracked local":      {"standby/"},
		"kmsKey":                     {"secret/kms/"},
		"currentKMSKey":              {"kms/current"},
		"previousKMSKey":             {"kms/previous/"},
		"disabledKMSKey tracked":     {"kms/disabled/"},
		"clusterSecret":              {"rotation/secret"},
		"revocation":                 {"revoked/"},
		"compromisedKey":             {"compromised/"},
		"cutoff":                     {"cutoff/"},
		"renewals":                   {"line/"},
		"joinSecret":                 {"join-secret/"},
		"deniedMembers tracked":      {"kept-out/"},
		"grant":                      {"grant/"},
		"withdrawal":                 {"removed-name/", "withdrawn/"},
		"acmeAccount tracked":        {"acme/account/"},
		"acmeKey tracked":            {"acme/key/"},
		"acmeExternalKey":            {"acme/external/"},
		"swarmMove tracked":          {"swarm/"},
		"swarmNode tracked":          {"swarm-node/"},
		"namedCA tracked":            {"authority/"},
		"certificate":                {"issued/"},
		"certificateIndex":           {"granted/", "unrecorded/", "of/", "ending/", "acme/issued/", "exported/"},
		"latestCertificate":          {"latest/"},
		"crlNumber":                  {"crl/", "delta/", "crl-floor/"},
		"clusterCARotation tracked":  {"rotation/ca"},
		"servicesRotation":           {"rotation/services"},
		"enrollmentSettings tracked": {"acme/settings/", "est/"},
		"withIssuers tracked":        {"root/", "secret/issuer/"},
		"unknownRow":                 {"acme/", "backup/", "kms/", "rotation/", "secret/", "future/"},
	} {
		for _, prefix := range prefixes {
			for _, key := range []string{prefix, prefix + "x/y"} {
				if got := treatment(key); got != want {
					t.Errorf("treatment of the row %q = %q, want %q", key, got, want)
				}
			}
		}
	}
}
