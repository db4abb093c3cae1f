package restore

import (
	"strings"

	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/store/storage"
)

// rowKind defines how a restore handles one kind of row in SpaceCA.
type rowKind struct {
	prefix string
	// merge combines a later version of a row with the restored version. If merge is nil, the row
	// reverts to the restore point. merge must tolerate versions in any order, and duplicates.
	merge func(*carry, change) error
	// tracked marks kinds that have few rows and whose changes are not monotonic. For these kinds,
	// merge also receives deletions and the row's previous version in the same history.
	tracked bool
}

// rowKinds defines which state is forward-only. docs/reference/restore.md describes the same rules
// for operators, and forward_users.go has the rules for users and roles. Every row of SpaceCA must
// have an entry here, which TestEveryRowIsClassified enforces. The first matching entry applies.
var rowKinds = []rowKind{
	// Keys are carried over, because data outside the cluster depends on them or the previous keys
	// may be compromised.
	{prefix: "secret/kms/", merge: (*carry).kmsKey},
	{prefix: "kms/current", merge: (*carry).currentKMSKey},
	{prefix: kmskeys.PreviousPrefix, merge: (*carry).previousKMSKey},
	{prefix: kmskeys.DisabledPrefix, merge: (*carry).disabledKMSKey, tracked: true},
	{prefix: "rotation/secret", merge: (*carry).clusterSecret},
	{prefix: "secret/gossip", merge: (*carry).gossipKey, tracked: true},
	{prefix: gossipkeys.PlainRow, merge: (*carry).gossipKey, tracked: true},
	{prefix: recoveryRow, merge: (*carry).recoveryCode, tracked: true},
	{prefix: openSignerRow, merge: (*carry).withRecoveryCode, tracked: true},
	{prefix: sealedSignerRow, merge: (*carry).withRecoveryCode, tracked: true},
	{prefix: successionRow, merge: (*carry).withRecoveryCode, tracked: true},

	// Revocations and the consumption of credentials are carried over.
	{prefix: "revoked/", merge: (*carry).revocation},
	{prefix: "compromised/", merge: (*carry).compromisedKey},
	{prefix: "line/", merge: (*carry).renewals},
	{prefix: "grant/", merge: (*carry).grant},
	{prefix: "acme/account/", merge: (*carry).acmeAccount, tracked: true},
	{prefix: "acme/key/", merge: (*carry).acmeKey, tracked: true},
	{prefix: "acme/external/", merge: (*carry).acmeExternalKey},
	{prefix: "swarm/", merge: (*carry).swarmMove, tracked: true},
	{prefix: "swarm-node/", merge: (*carry).swarmNode, tracked: true},
	{prefix: "authority/", merge: (*carry).namedCA, tracked: true},

	// Certificates stay valid whether or not the cluster has a record of them. Carrying the records
	// over allows them to be listed, renewed, and revoked by name, grant or member.
	{prefix: "issued/", merge: (*carry).certificate},
	{prefix: "granted/", merge: (*carry).certificateIndex},
	{prefix: "unrecorded/", merge: (*carry).certificateIndex},
	{prefix: "of/", merge: (*carry).certificateIndex},
	{prefix: "ending/", merge: (*carry).certificateIndex},
	{prefix: "acme/issued/", merge: (*carry).certificateIndex},
	{prefix: "latest/", merge: (*carry).latestCertificate},

	// An exported CA key stays outside the cluster.
	{prefix: "exported/", merge: (*carry).certificateIndex},

	// CRL numbers must not decrease, because relying parties keep the CRL with the highest number.
	{prefix: "crl/", merge: (*carry).crlNumber},
	{prefix: "delta/", merge: (*carry).crlNumber},
	{prefix: "crl-floor/", merge: (*carry).crlNumber},

	// These rows are reverted, and the report lists the operations to repeat. A CA rotation is not
	// carried over, because its steps involve hosts outside the cluster. Settings are not carried
	// over, because the purpose of the restore may be to undo a configuration change.
	{prefix: "rotation/ca", merge: (*carry).clusterCARotation},
	{prefix: "rotation/services", merge: (*carry).servicesRotation},
	{prefix: "acme/settings/", merge: (*carry).enrollmentSettings, tracked: true},
	{prefix: "est/", merge: (*carry).enrollmentSettings, tracked: true},

	// These rows are reverted together with the rotation that they belong to.
	{prefix: "root/"}, {prefix: "secret/issuer/"}, {prefix: "secret/root/"}, {prefix: "secret/authority/"},
	{prefix: "backup/root-key"}, // the member re-encrypts the root key for the current recovery code

	// These rows are reverted together with the data that they describe or encrypt.
	{prefix: "secret/encryption/"}, {prefix: "encryption/"},
	{prefix: "log/"}, {prefix: "secret/log"}, // later certificates are appended again
	{prefix: "grantee/"}, {prefix: "oidc/"}, {prefix: "used/"}, {prefix: "host/"}, {prefix: "rotation/spared"}, {prefix: "delta-at/"}, {prefix: "delta-kept/"}, {prefix: "import/"},
	{prefix: "changed/"}, {prefix: "journal/"}, // a carried-over revocation already marks the CRL as stale

	// These rows expire within hours. A nonce or an order is useless without its account's key.
	{prefix: "request/"}, {prefix: "acme/order/"}, {prefix: "acme/nonce/"},

	// These rows describe the original cluster or its members, all of which are treated as removed.
	{prefix: "pin/"}, {prefix: "adopted/"}, {prefix: "gossip-address/"}, {prefix: "rotation/removed"},
	{prefix: "succession"}, {prefix: "drill"}, {prefix: "key-slot/"},

	// The first entry of the new cluster deletes these rows. token/ holds join tokens, request
	// tokens and cfssl auth keys. The report lists the last schedule and all standbys.
	{prefix: "backup/schedule", merge: (*carry).schedule, tracked: true},
	{prefix: "standby/", merge: (*carry).standby, tracked: true},
	{prefix: "token/"}, {prefix: "backup/newest"}, {prefix: "secret/backup/credentials"},
}

// kindOf returns the kind of a row. An unknown row, written by a newer release, gets a kind that
// only reports it.
func kindOf(key string) rowKind {
	for _, kind := range rowKinds {
		if strings.HasPrefix(key, kind.prefix) {
			return kind
		}
	}
	return rowKind{merge: (*carry).unknownRow}
}

func (k rowKind) span() storage.Span {
	return storage.Span{Start: []byte(k.prefix), End: append([]byte(k.prefix), 0xff)}
}
