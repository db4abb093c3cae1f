package problem

// Members and their storage.
var (
	NoQuorum            = declare("no-quorum", Critical, "cluster/alerts.md#no-quorum", "Writes are failing because the cluster has lost quorum")
	NoLeader            = declare("no-leader", Critical, "cluster/alerts.md#no-leader", "Writes are failing because the cluster has had no leader for 10 seconds")
	CutOff              = declare("cut-off", Warning, "cluster/alerts.md#isolated-member", "A member cannot reach any other member")
	MemberSilent        = declare("member-silent", Warning, "cluster/alerts.md#unreachable-member", "A member is not responding")
	MembersDisconnected = declare("members-disconnected", Warning, "cluster/alerts.md#disconnected-members", "Two running members cannot reach each other")
	MemberBehind        = declare("member-behind", Warning, "cluster/alerts.md#a-member-is-behind", "A running member cannot serve current data")
	ClockSkew           = declare("clock-skew", Warning, "cluster/alerts.md#clock-skew", "The members' clocks differ")
	OtherCluster        = declare("other-cluster", Critical, "cluster/alerts.md#another-cluster-contacts-this-member", "A member's address belongs to another cluster")
	NoSpace             = declare("no-space", Critical, "cluster/disk-failures.md#full-disks", "Writes are rejected because a member has exceeded its quota or its disk is full")
	StoreFills          = declare("store-fills", Warning, "cluster/disk-failures.md#full-disks", "The store uses more than 80% of its quota")
	DiskFills           = declare("disk-fills", Warning, "cluster/disk-failures.md#full-disks", "The free space on a member's disk is close to the reserve")
	DataDiffers         = declare("data-differs", Critical, "cluster/disk-failures.md#older-copies", "A member's data is inconsistent with the other members")
	StateCorrupt        = declare("state-damaged", Critical, "cluster/disk-failures.md#automatic-repair", "A member's state is corrupt and has not been repaired from another member")
	FilesCorrupt        = declare("files-damaged", Warning, "cluster/disk-failures.md#corrupt-files", "A member has corrupt files that it cannot repair automatically")
	DiskSlow            = declare("disk-slow", Warning, "cluster/disk-failures.md#slow-disks", "A member is not ready because its disk is slower than the disks of a majority")
	OpenFiles           = declare("open-files", Warning, "reference/ports-and-limits.md#limits", "A member rejects new clients because it is close to its limit on open files")
	CommandRefused      = declare("command-refused", Warning, "cluster/troubleshooting.md#a-request-triggers-a-bug", "A request was rejected because it triggered a bug in this release")
	MemberWaiting       = declare("member-waiting", Warning, "cluster/member-list.md#problems", "A listed host has not joined the cluster")
	MemberUnlisted      = declare("member-unlisted", Warning, "cluster/member-list.md#problems", "A member is missing from cluster.members")
	ClusterConfig       = declare("cluster-config", Warning, "cluster/member-list.md#problems", "The cluster section is invalid or differs between members")
	JoinSecret          = declare("join-secret", Warning, "cluster/member-list.md#problems", "The join secret is revoked or differs between members")

	PrefixQuota        = declare("prefix-quota", Advice, "cluster/applications.md#limit-a-prefix", "A prefix is near its quota")
	StaleTrust         = declare("stale-trust", Advice, "certificates/revocation.md#members-without-a-leader", "A member serves only admins, because no leader has confirmed its revocations")
	EtcdFilesPlaintext = declare("etcd-files-plaintext", Advice, "guides/migrating-from-etcd.md", "The imported files of etcd still contain its data in plaintext")
	EtcdFilesIgnored   = declare("etcd-files-ignored", Advice, "guides/migrating-from-etcd.md", "The data directory contains files of etcd that are not served")
)

// Certificates and access.
var (
	CertificateExpires = declare("certificate-ends", Warning, "cluster/alerts.md#expiring-member-certificates", "A member certificate has expired or expires soon")
	CAExpires          = declare("authority-ends", Warning, "certificates/lifetimes.md#what-expires-when", "A CA expires soon, and clients that trust it need a replacement")
	IssuedExpires      = declare("issued-certificate-ends", Warning, "certificates/issuing.md#monitor-expiring-certificates", "An issued certificate expires soon and has not been renewed")
	GrantExpires       = declare("grant-ends", Warning, "cluster/apply.md#renew-a-grant", "A declared grant is in use and expires soon")
	ApplyFailed        = declare("apply-failed", Warning, "cluster/apply.md#failed-runs", "The last `holdfast apply` has failed or has skipped entries")
	RemovedHostAccess  = declare("removed-host-access", Warning, "cluster/alerts.md#a-removed-host-has-access", "The host of a removed member still has admin access or can impersonate the public port")
	Unrecorded         = declare("unrecorded-certificate", Warning, "security/credentials.md#unrecorded-certificates", "A client used a certificate that the cluster has no record of issuing")
	NameCollision      = declare("name-collision", Warning, "certificates/issuing.md#common-names-of-client-certificates", "A client certificate has the common name of another subject or user")
	KMSKeyDisabled     = declare("kms-key-disabled", Critical, "security/kubernetes-encryption.md#disable-a-previous-key", "A client tried to decrypt with a disabled KMS key")
	AuditLate          = declare("audit-late", Warning, "security/audit-log.md#delivery-failures", "A member cannot export its audit log")
	AuditMissed        = declare("audit-missed", Critical, "security/audit-log.md#delivery-failures", "Audit events were deleted before they could be exported")

	RotationPending        = declare("rotation-pending", Advice, "security/key-rotation.md", "The rotation of a CA is not finished")
	CACopiesExpire         = declare("ca-copies-expire", Advice, "certificates/lifetimes.md#replace-copies-of-capem", "Copies of ca.pem expire before the extended CA does")
	RootKeyMissing         = declare("root-key-missing", Advice, "certificates/lifetimes.md#in-year-14", "No member has the root key that renews the cluster's issuers")
	UndeclaredGrantExpires = declare("undeclared-grant-expires", Advice, "cluster/apply.md#renew-a-grant", "A grant without a name is in use and expires soon")
	JoinSecretUnconfirmed  = declare("join-secret-unconfirmed", Advice, "security/join-secret.md", "Several join secrets are valid")
	KeysExposed            = declare("keys-exposed", Advice, "security/credentials.md#remove-a-member", "A removed member had access to keys that are still valid")
	PreviousHostAccess     = declare("previous-host-access", Advice, "security/credentials.md#hosts-of-a-previous-cluster", "Hosts from before a restore or a failover still have admin access")
	AdminKeyUnencrypted    = declare("admin-key-unencrypted", Advice, "security/local-administration.md#remove-the-admin-key", "An admin key is stored unencrypted on a host")
	CredentialsUnencrypted = declare("credentials-unencrypted", Advice, "security/local-administration.md#other-credentials-on-a-disk", "The key provider does not protect some credentials on a member's disk")
)

// Consul agents.
var (
	AgentSilent = declare("agent-silent", Warning, "cluster/consul-agents.md#connect-agents-to-holdfast-server", "A Consul agent has lost contact with the cluster")
	AgentBehind = declare("agent-behind", Warning, "cluster/consul-agents.md#connect-agents-to-holdfast-server", "A Consul agent is behind in a rotation")
	ACLMismatch = declare("acl-mismatch", Warning, "security/consul-acls.md#enable-acls", "The ACL settings of the Consul servers differ")
	NoServers   = declare("no-servers", Warning, "cluster/alerts.md#agents-without-servers", "Consul agents cannot reach any server")

	AgentUnenrolled  = declare("agent-unenrolled", Advice, "cluster/consul-agents.md#enroll-an-agent-that-has-certificate-files", "A Consul agent is not enrolled")
	AgentsSwitch     = declare("agents-switch", Advice, "cluster/failover.md#hosts-after-a-failover", "Consul agents must switch to the cluster after a failover")
	GossipKeyExposed = declare("gossip-key-exposed", Advice, "cluster/consul-agents.md#rotate-the-gossip-key", "A removed or revoked host may know the gossip key")
)

// Backups, failovers and copies.
var (
	ReadOnly                 = declare("read-only", Warning, "cluster/alerts.md#read-only-cluster", "The cluster is read-only")
	StandbyMissing           = declare("standby-missing", Warning, "cluster/failover.md#monitor-a-standby", "A standby has stopped replicating")
	FormerCluster            = declare("former-cluster", Critical, "cluster/alerts.md#previous-cluster", "Clients may still be writing to the previous cluster after a failover")
	CopyRunning              = declare("copy-running", Critical, "cluster/copies.md#cloned-hosts-and-clusters", "A copy of the cluster or of a member is running beside the original")
	WritesLost               = declare("writes-lost", Critical, "cluster/disaster-recovery.md#lost-writes", "The cluster lacks writes of its backups or of a previous cluster, which may include revocations")
	BackupFails              = declare("backup-fails", Critical, "cluster/backup.md#monitor-backups", "Scheduled backups are failing, so new writes are not backed up")
	BackupMissing            = declare("backup-missing", Critical, "cluster/backup.md#monitor-backups", "Scheduled backup files are missing from the backup destination")
	BackupEarlierRelease     = declare("backup-earlier-release", Warning, "cluster/upgrades.md#upgrade-without-downtime", "A member runs an older release that takes no backups while it is the leader")
	BackupCodePending        = declare("backup-code-pending", Warning, "cluster/helm-operations.md#rotate-the-keys", "A printed backup recovery code has not been confirmed")
	BackupDestinationDiffers = declare("backup-destination-differs", Warning, "cluster/restore-listed.md#change-the-destination", "The backup schedule does not match the members' configuration")

	NoBackupSchedule       = declare("no-backup-schedule", Advice, "cluster/backup.md#set-up-point-in-time-recovery", "The cluster has no backup schedule")
	BackupCodeUnused       = declare("backup-code-unused", Advice, "cluster/backup.md#create-the-recovery-code", "The recovery code from `holdfast init` does not open the backups")
	BackupDestinationUnset = declare("backup-destination-unset", Advice, "cluster/restore-listed.md#change-the-destination", "The members' configuration does not name the backup destination")
	BackupForeign          = declare("backup-foreign", Advice, "cluster/restore-listed.md", "The backup destination also has the backups of another deployment")
	BackupGap              = declare("backup-gap", Advice, "cluster/backup.md#list-backups", "An interval cannot be restored")
	BackupArchived         = declare("backup-archived", Advice, "cluster/backup.md#list-backups", "Backup files are in an archive storage class")
	CopyStopped            = declare("copy-stopped", Advice, "cluster/copies.md", "A copy of the cluster or of a member has run, and has stopped")
	ForcedRecovery         = declare("forced-recovery", Advice, "cluster/disaster-recovery.md#lost-writes", "A recent forced recovery may have lost writes")
	SuccessorDismissed     = declare("successor-dismissed", Advice, "cluster/failover.md#abandon-a-failover", "A previous successor will be made read-only if it returns")
	Drill                  = declare("drill", Advice, "cluster/restore.md#rehearse-a-restore", "The cluster is a drill")
)

// The keys of a data directory.
var (
	KeyProviderUnavailable = declare("key-provider-unavailable", Warning, "security/member-keys.md#a-key-provider-is-unavailable", "A member's key provider is unavailable, so the member could not restart")
	KEKSourceMismatch      = declare("kek-source-mismatch", Critical, "security/member-keys.md#the-source-does-not-open-the-keyring", "A member's configured key no longer opens its keyring, so the member could not restart")
	KEKEphemeral           = declare("kek-ephemeral", Critical, "reference/upgrades.md#rescue-a-key-from-a-container", "A member's key would be lost with its container, which would make its data unreadable")
	KeyProviderCircular    = declare("key-provider-circular", Critical, "security/key-providers.md#dependency-cycles", "A member's key provider depends on this cluster, so the cluster could not restart after a full outage")
	RecoveryCodeMissing    = declare("recovery-code-missing", Warning, "security/encryption-at-rest.md#recovery-codes", "Only a key provider can open a member's data, and the member has no recovery code")
	KEKChangePending       = declare("kek-change-pending", Warning, "security/member-keys.md#a-kek-change-is-pending", "A change of a member's key encryption key is unfinished, so the previous key still works")
	ReencryptionBlocked    = declare("reencryption-blocked", Warning, "security/member-keys.md#re-encryption-is-blocked", "A member cannot re-encrypt its files, so its previous data keys are still in use")

	NoRecoveryCode      = declare("no-recovery-code", Advice, "security/encryption-at-rest.md#recovery-codes", "No recovery code opens the data if a key encryption key is lost")
	KeyProviderSettings = declare("key-provider-settings", Advice, "security/key-providers.md#vault-and-openbao", "The token of a key provider will expire, or a setting is ignored")
	TPMUnused           = declare("tpm-unused", Advice, "security/key-providers.md#tpm", "The host has a TPM that could keep the key encryption key off its disks")
	PreviousKEK         = declare("previous-kek", Advice, "security/member-keys.md#replace-the-kek", "A key from before a rotation still opens copies of the data")
)
