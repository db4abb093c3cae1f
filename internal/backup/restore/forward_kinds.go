package restore

import (
	"strings"

	"holdfast.dev/holdfast/internal/store/storage"
)

// rowKind says what a restore does with one kind of row in SpaceCA.
type rowKind struct {
	prefix string
	// merge combines a later version of a row with the restored one. Nil: the row goes back to the
	// restored moment. It may be called with versions in any order and with the same one twice.
	merge func(*carry, change) error
	// tracked kinds have few rows, whose changes are not monotonic. merge also gets their deletions,
	// and the version that the same history had before.
	tracked bool
}

// rowKinds defines which state only moves forward. docs/cluster/restore.md has the same
// for operators, and forward_users.go has the rules for users and roles. Every row of SpaceCA needs
// a line here: TestEveryRowIsClassified fails otherwise. The first line that matches counts.
var rowKinds = []rowKind{
	// Keys. Data outside the cluster depends on them, or the previous ones may be compromised.
	{prefix: "secret/kms/", merge: (*carry).kmsKey},
	{prefix: "kms/current", merge: (*carry).currentKMSKey},
	{prefix: "rotation/secret", merge: (*carry).clusterSecret},
	{prefix: "secret/gossip", merge: (*carry).gossipKey, tracked: true},
	{prefix: recoveryRow, merge: (*carry).recoveryCode, tracked: true},
	{prefix: openSignerRow, merge: (*carry).withRecoveryCode, tracked: true},
	{prefix: sealedSignerRow, merge: (*carry).withRecoveryCode, tracked: true},
	{prefix: successionRow, merge: (*carry).withRecoveryCode, tracked: true},

	// Revocations, and credentials that were used up.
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

	// Certificates stay valid whether or not the cluster remembers them. With their records they can
	// be listed, renewed, and revoked by name, grant or member.
	{prefix: "issued/", merge: (*carry).certificate},
	{prefix: "granted/", merge: (*carry).certificateIndex},
	{prefix: "of/", merge: (*carry).certificateIndex},
	{prefix: "ending/", merge: (*carry).certificateIndex},
	{prefix: "acme/issued/", merge: (*carry).certificateIndex},
	{prefix: "latest/", merge: (*carry).latestCertificate},

	// Relying parties keep the CRL with the highest number.
	{prefix: "crl/", merge: (*carry).crlNumber},
	{prefix: "delta/", merge: (*carry).crlNumber},
	{prefix: "crl-floor/", merge: (*carry).crlNumber},

	// These go back, and the report says what to do again. A CA rotation is a sequence of steps that
	// hosts outside the cluster follow, and a setting may be what the restore is meant to undo.
	{prefix: "rotation/ca", merge: (*carry).clusterCARotation},
	{prefix: "rotation/services", merge: (*carry).servicesRotation},
	{prefix: "acme/settings/", merge: (*carry).enrollmentSettings, tracked: true},
	{prefix: "est/", merge: (*carry).enrollmentSettings, tracked: true},

	// These go back with the rotation that they belong to.
	{prefix: "root/"}, {prefix: "secret/issuer/"}, {prefix: "secret/root/"}, {prefix: "secret/authority/"},
	{prefix: "backup/root-key"}, // the member encrypts it again for the recovery code in force

	// These go back with the data that they describe or encrypt.
	{prefix: "secret/encryption/"}, {prefix: "encryption/"},
	{prefix: "log/"}, {prefix: "secret/log"}, // later certificates are appended again
	{prefix: "grantee/"}, {prefix: "oidc/"}, {prefix: "used/"}, {prefix: "host/"}, {prefix: "rotation/spared"}, {prefix: "delta-at/"}, {prefix: "delta-kept/"}, {prefix: "import/"},
	{prefix: "changed/"}, {prefix: "journal/"}, // a carried revocation makes the CRL stale by itself

	// These expire within hours. A nonce or an order is useless without the key of its account.
	{prefix: "request/"}, {prefix: "acme/order/"}, {prefix: "acme/nonce/"},

	// These are about the former cluster or its members, all of which count as removed.
	{prefix: "pin/"}, {prefix: "adopted/"}, {prefix: "gossip-address/"}, {prefix: "rotation/removed"},
	{prefix: "succession"},

	// The first entry of the new cluster deletes these. token/ has join and request tokens and the
	// auth keys of cfssl. The report names the last schedule and all standbys.
	{prefix: "backup/schedule", merge: (*carry).schedule, tracked: true},
	{prefix: "standby/", merge: (*carry).standby, tracked: true},
	{prefix: "token/"}, {prefix: "backup/newest"}, {prefix: "secret/backup/credentials"},
}

// kindOf returns the kind of a row. A row of a later release is reported.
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
