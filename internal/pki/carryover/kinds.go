package carryover

import "holdfast.dev/holdfast/internal/pki/kmskeys"

// Kind defines how a restore handles one kind of row in SpaceCA.
type Kind struct {
	Prefix string
	// Merge combines a later version of a row with the restored version. If Merge is nil, the row
	// reverts to the restore point. Merge must tolerate versions in any order, and duplicates.
	Merge func(*Merger, Change) error
	// Tracked marks kinds that have few rows and whose changes are not monotonic. For these kinds,
	// Merge also receives deletions and the row's previous version in the same history.
	Tracked bool
}

// Kinds returns the kinds of rows of the pki group. docs/reference/restore.md describes the same
// rules for operators.
func Kinds() []Kind {
	return []Kind{
		// Keys are carried over, because data outside the cluster depends on them or the previous keys
		// may be compromised.
		{Prefix: "secret/kms/", Merge: (*Merger).kmsKey},
		{Prefix: "kms/current", Merge: (*Merger).currentKMSKey},
		{Prefix: kmskeys.PreviousPrefix, Merge: (*Merger).previousKMSKey},
		{Prefix: kmskeys.DisabledPrefix, Merge: (*Merger).disabledKMSKey, Tracked: true},
		{Prefix: "rotation/secret", Merge: (*Merger).clusterSecret},

		// Revocations and the consumption of credentials are carried over.
		{Prefix: "revoked/", Merge: (*Merger).revocation},
		{Prefix: "compromised/", Merge: (*Merger).compromisedKey},
		{Prefix: "cutoff/", Merge: (*Merger).cutoff},
		{Prefix: "line/", Merge: (*Merger).renewals},
		{Prefix: "join-secret/", Merge: (*Merger).joinSecret},
		{Prefix: "kept-out/", Merge: (*Merger).deniedMembers, Tracked: true},
		{Prefix: "grant/", Merge: (*Merger).grant},
		{Prefix: "removed-name/", Merge: (*Merger).withdrawal},
		{Prefix: "withdrawn/", Merge: (*Merger).withdrawal},
		{Prefix: "acme/account/", Merge: (*Merger).acmeAccount, Tracked: true},
		{Prefix: "acme/key/", Merge: (*Merger).acmeKey, Tracked: true},
		{Prefix: "acme/external/", Merge: (*Merger).acmeExternalKey},
		{Prefix: "swarm/", Merge: (*Merger).swarmMove, Tracked: true},
		{Prefix: "swarm-node/", Merge: (*Merger).swarmNode, Tracked: true},
		{Prefix: "authority/", Merge: (*Merger).namedCA, Tracked: true},

		// Certificates stay valid whether or not the cluster has a record of them. Carrying the records
		// over allows them to be listed, renewed, and revoked by name, grant or member.
		{Prefix: "issued/", Merge: (*Merger).certificate},
		{Prefix: "granted/", Merge: (*Merger).certificateIndex},
		{Prefix: "unrecorded/", Merge: (*Merger).certificateIndex},
		{Prefix: "of/", Merge: (*Merger).certificateIndex},
		{Prefix: "ending/", Merge: (*Merger).certificateIndex},
		{Prefix: "acme/issued/", Merge: (*Merger).certificateIndex},
		{Prefix: "latest/", Merge: (*Merger).latestCertificate},

		// An exported CA key stays outside the cluster.
		{Prefix: "exported/", Merge: (*Merger).certificateIndex},

		// CRL numbers must not decrease, because relying parties keep the CRL with the highest number.
		{Prefix: "crl/", Merge: (*Merger).crlNumber},
		{Prefix: "delta/", Merge: (*Merger).crlNumber},
		{Prefix: "crl-floor/", Merge: (*Merger).crlNumber},

		// These rows are reverted, and the report lists the operations to repeat. A new root is not
		// carried over, because its rotation involves hosts outside the cluster. Settings are not carried
		// over, because the purpose of the restore may be to undo a configuration change.
		{Prefix: clusterRotationKey, Merge: (*Merger).clusterCARotation, Tracked: true},
		{Prefix: "rotation/services", Merge: (*Merger).servicesRotation},
		{Prefix: "acme/settings/", Merge: (*Merger).enrollmentSettings, Tracked: true},
		{Prefix: "est/", Merge: (*Merger).enrollmentSettings, Tracked: true},

		// These rows are reverted or carried over together with the rotation that they belong to.
		{Prefix: "root/", Merge: (*Merger).withIssuers, Tracked: true},
		{Prefix: "secret/issuer/", Merge: (*Merger).withIssuers, Tracked: true},
		{Prefix: "secret/root/"}, {Prefix: "secret/authority/"},

		// These rows are reverted together with the data that they describe.
		{Prefix: "log/"}, {Prefix: "secret/log"}, // later certificates are appended again
		{Prefix: "grantee/"}, {Prefix: "oidc/"}, {Prefix: "used/"}, {Prefix: "host/"}, {Prefix: "stale/"}, {Prefix: "last-apply"}, {Prefix: "rotation/spared"}, {Prefix: "delta-at/"}, {Prefix: "delta-kept/"}, {Prefix: "import/"},
		{Prefix: "changed/"}, {Prefix: "journal/"}, // a carried-over revocation already marks the CRL as stale

		// These rows expire within hours. A nonce or an order is useless without its account's key.
		{Prefix: "request/"}, {Prefix: "acme/order/"}, {Prefix: "acme/nonce/"},

		// These rows describe the original cluster or its members, all of which are treated as removed.
		{Prefix: "pin/"}, {Prefix: "adopted/"}, {Prefix: "key-slot/"}, {Prefix: "rotation/removed"}, {Prefix: "removals-reviewed"},

		// The first entry of the new cluster deletes join tokens, request tokens and cfssl auth keys.
		{Prefix: "token/"},
	}
}
