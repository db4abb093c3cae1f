package caspace

// The cluster CA. Whatever their traits, a restore takes all rows of a CA from a later state if a
// rotation has retired its key; see carryover.Merger.CarryRotations.
var (
	RootRows            = declare("root/", Merge|Tracked|Incidental, "Holds the certificates of the roots and the built-in issuers.")
	IssuerKeyRows       = declare("secret/issuer/", Merge|Tracked|Incidental, "Holds the keys of the built-in issuers.")
	RootKeyRows         = declare("secret/root/", Revert|Incidental, "Holds the keys of the services roots.")
	ClusterRotationRow  = declare("rotation/ca", Merge|Tracked|Incidental, "Holds the state of the cluster CA's rotation.")
	ServicesRotationRow = declare("rotation/services", Merge, "Holds the state of the services root's rotation.")
	SecretRotationRow   = declare("rotation/secret", Merge, "Describes the current cluster secret.")
	AdoptedRows         = declare("adopted/", Revert|Incidental, "Holds the rotation state that each member has adopted.")
)

// Named CAs. Settings are only reported, because the purpose of a restore may be to undo their
// change.
var (
	AuthorityRows    = declare("authority/", Merge|Tracked, "Describes the named CAs.")
	AuthorityKeyRows = declare("secret/authority/", Revert, "Holds the keys of the named CAs.")
	ImportRows       = declare("import/", Revert, "Describes the [most recent import](authority-copy.md) under each name.")
	ExportedRows     = declare("exported/", Merge, "Records the exports of CA keys, which stay outside the cluster.")
	ACMESettingsRows = declare("acme/settings/", Merge|Tracked, "Holds the ACME settings of each CA.")
	ESTSettingsRows  = declare("est/", Merge|Tracked, "Holds the EST settings of each CA.")
)

// Certificates stay valid whether or not the cluster has a record of them. Carrying the records
// over allows them to be listed, renewed, and revoked by name, grant or member.
var (
	IssuedRows       = declare("issued/", Merge, "Holds the record of each certificate.")
	GrantedRows      = declare("granted/", Merge, "Indexes certificates by grant.")
	HeldByRows       = declare("of/", Merge|Incidental, "Indexes certificates by the member that holds them.")
	UnrecordedRows   = declare("unrecorded/", Merge, "Marks the certificates that were recorded when a client presented them.")
	ReminderRows     = declare("ending/", Merge, "Schedules expiry warnings.")
	LatestRows       = declare("latest/", Merge, "Identifies the newest certificate for each profile and set of names.")
	RenewalChainRows = declare("line/", Merge|Incidental, "Holds the state of each renewal chain.")
	RequestRows      = declare("request/", Revert|Incidental, "Identifies the certificate that a repeated request receives, for one minute.")
	HostRows         = declare("host/", Revert|Incidental, "Holds the last check-in of each host.")
	UsedRows         = declare("used/", Revert|Incidental, "Holds the last use of each credential, and the contacts with Consul agents.")
	StaleClientRows  = declare("stale/", Revert|Incidental, "Describes the clients that used a certificate until it expired.")
	LogRows          = declare("log/", Revert|Incidental, "Holds the [certificate log](certificate-log.md), which appends carried-over certificates again.")
	LogKeyRow        = declare("secret/log", Revert|Incidental, "Holds the signing key of the certificate log.")
)

// Revocations are carried over. CRL numbers must not decrease, because relying parties keep the CRL
// with the highest number.
var (
	RevokedRows       = declare("revoked/", Merge, "Holds the revocation of each certificate.")
	CompromisedRows   = declare("compromised/", Merge, "Marks the keys that were revoked as compromised.")
	CutoffRows        = declare("cutoff/", Merge|Incidental, "Holds the time before which the unrecorded certificates of a name are refused.")
	ChangedRows       = declare("changed/", Revert|Incidental, "Serializes revocations and changes of subjects, and marks CRLs as outdated.")
	JournalRows       = declare("journal/", Revert|Incidental, "Lists recent revocations for delta CRLs.")
	CRLRows           = declare("crl/", Merge|Incidental, "Holds the current CRL of each issuer.")
	CRLFloorRows      = declare("crl-floor/", Merge|Incidental, "Holds the number that the next CRL of each issuer must exceed.")
	DeltaRows         = declare("delta/", Merge, "Holds the current delta CRL of each issuer.")
	DeltaURLRows      = declare("delta-at/", Revert, "Holds the directory URLs of each CA's delta CRLs.")
	SavedDeltaURLRows = declare("delta-kept/", Revert, "Holds the previous directory URLs of each CA's delta CRLs.")
)

// Permissions to request certificates. The consumption and the withdrawal of a credential are
// carried over.
var (
	TokenRows        = declare("token/", Revert|Incidental, "Holds join tokens, request tokens and cfssl auth keys. A restored cluster deletes them.")
	GrantRows        = declare("grant/", Merge, "Holds the grants.")
	GranteeRows      = declare("grantee/", Revert, "Indexes grants by the name of a client certificate.")
	OIDCRows         = declare("oidc/", Revert, "Marks the grants that trust an OIDC issuer.")
	RemovedNameRows  = declare("removed-name/", Merge|Incidental, "Marks the names that `holdfast apply` skips.")
	WithdrawnRows    = declare("withdrawn/", Merge|Incidental, "Marks the permissions and values that `holdfast apply` does not restore.")
	DeclarationRows  = declare("declared/", Revert|Incidental, "Lists the files of `holdfast apply` that have declared each subject and grant.")
	LastApplyRow     = declare("last-apply", Revert|Incidental, "Describes a `holdfast apply` that has failed or has skipped entries.")
	ACMEAccountRows  = declare("acme/account/", Merge|Tracked, "Holds the ACME accounts.")
	ACMEKeyRows      = declare("acme/key/", Merge|Tracked, "Indexes ACME accounts by key.")
	ACMEExternalRows = declare("acme/external/", Merge, "Holds the external account keys.")
	ACMEIssuedRows   = declare("acme/issued/", Merge, "Identifies the account that ordered each certificate.")
	ACMEOrderRows    = declare("acme/order/", Revert, "Holds the ACME orders, which expire within hours.")
	ACMENonceRows    = declare("acme/nonce/", Revert, "Holds the used ACME nonces.")
	SwarmRows        = declare("swarm/", Merge|Tracked, "Describes the Docker swarms that are moving to or from a CA.")
	SwarmNodeRows    = declare("swarm-node/", Merge|Tracked, "Identifies the newest certificate of each swarm node.")
)

// Members. A restored cluster treats all members of the original cluster as removed.
var (
	PinRows           = declare("pin/", Revert|Incidental, "Holds the hash of each member's public key.")
	KeySlotRows       = declare("key-slot/", Revert|Incidental, "Records who added each key slot of a member.")
	JoinSecretRows    = declare("join-secret/", Merge|Incidental, "Describes the join secrets.")
	DeniedMemberRows  = declare("kept-out/", Merge|Tracked|Incidental, "Describes the removed members that may not join again.")
	RemovalReviewRow  = declare("removals-reviewed", Revert|Incidental, "Lists the removed members that need no `kept-out/` row.")
	RemovalRow        = declare("rotation/removed", Revert, "Describes the most recently removed member, and the keys that it knew.")
	SparedAdminsRow   = declare("rotation/spared", Revert|Incidental, "Lists the admin certificates that were left valid on the hosts of removed members.")
	SiteRow           = declare("site", Revert|Incidental, "Holds the `datacenter` and the DNS `domain`, unless they are `dc1` and `consul`. It is written only by a cluster's first entry.")
	GossipAddressRows = declare("gossip-address/", Revert|Incidental, "Holds the gossip address of each member.")
	MemberNodeRows    = declare("member-node/", Revert|Incidental, "Identifies the Consul node of each member, with the JSON fields `id`, `name` and `gossip`.")
)

// Keys are carried over, because data outside the cluster depends on them or the previous keys may
// be compromised. The encryption configuration is reverted together with the data.
var (
	KMSKeyRows         = declare("secret/kms/", Merge, "Holds the [KMS keys](kms.md).")
	CurrentKMSKeyRow   = declare("kms/current", Merge, "Identifies the current KMS key.")
	PreviousKMSKeyRows = declare("kms/previous/", Merge, "Describes the previous KMS keys.")
	DisabledKMSKeyRows = declare("kms/disabled/", Merge|Tracked, "Marks the disabled KMS keys.")
	SealedGossipKeyRow = declare("secret/gossip", Merge|Tracked|Incidental, "Holds the [gossip keys](gossip-keys.md) under `holdfast server`.")
	PlainGossipKeyRow  = declare("gossip-keyring", Merge|Tracked, "Holds the gossip keys in Consul mode.")
	_                  = declare("secret/encryption/", Revert|Incidental, "Holds each member's [encryption configuration](encryption-configuration.md).")
	_                  = declare("encryption/", Revert|Incidental, "Holds the key prefixes that the encryption configurations cover.")
)

// Backups and failover. The report of a restore lists the last schedule and all standbys.
var (
	WithdrawnCodeRow     = declare("backup/recovery-withdrawn", Merge|Tracked|Incidental, "Is written whenever a change of the recovery code is withdrawn.")
	PendingCodeRow       = declare("backup/recovery-pending", Merge|Tracked|Incidental, "Describes a pending change of the recovery code.")
	RecoveryRow          = declare("backup/recovery", Merge|Tracked, "Describes the recovery code of the [backups](backup.md).")
	PlainSignerRow       = declare("backup/signer", Merge|Tracked|Incidental, "Holds the key that signs backups, if the cluster cannot store secrets.")
	SealedSignerRow      = declare("secret/backup/signer", Merge|Tracked|Incidental, "Holds the key that signs backups, if the cluster can store secrets.")
	SignerSuccessionRow  = declare("backup/succession", Merge|Tracked, "Links the key that signs backups to its predecessors.")
	BackupNextRootKeyRow = declare("backup/root-key-next", Revert|Incidental, "Holds the key of the next root while that root is staged.")
	BackupRootKeyRow     = declare("backup/root-key", Revert|Incidental, "Holds the key of the root, which a member re-encrypts for the current recovery code.")
	ScheduleRow          = declare("backup/schedule", Merge|Tracked|Local, "Holds the backup schedule. A restored cluster deletes it.")
	BackupCredentialsRow = declare("secret/backup/credentials", Revert, "Holds the credentials of the backup destination. A restored cluster deletes them.")
	NewestBackupRow      = declare("backup/newest", Revert|Incidental, "Describes the newest backup. A restored cluster deletes it.")
	LostWritesRow        = declare("backup/lost", Revert, "Describes writes that the backups contain and the cluster has lost.")
	DeploymentRow        = declare("backup/deployment", Revert, "Identifies the deployment. The leader updates it from its configuration.")
	StandbyRows          = declare("standby/", Merge|Tracked|Local, "Describes the standbys. A restored cluster deletes them.")
	SuccessionRow        = declare("succession", Revert, "Holds the failover history, the ancestors, the relatives with lost writes, and a suspended backup schedule.")
	DrillRow             = declare("drill", Revert, "Identifies the original cluster of a drill.")
)

// SuspendedScheduleRow holds the schedule that a restore has suspended. Earlier releases ignore the
// row, because it has the prefix of the failover history.
var SuspendedScheduleRow = SuccessionRow + "/suspended-schedule"
