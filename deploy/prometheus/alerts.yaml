# Prometheus alert rules. See docs/cluster/alerts.md for the scrape configuration and the meaning of each alert.

groups:
  # Problems that `holdfast status` also reports. Every member reports them for the whole cluster, so alerts are aggregated by job.
  - name: holdfast-needs
    rules:
      - alert: HoldfastNoQuorum # an isolated member cannot tell, so fire only if every member reports no-quorum or cut-off
        expr: min by (job) (sum by (job, instance) (holdfast_needs{reason=~"no-quorum|cut-off"})) > 0
        labels:
          severity: critical
        annotations:
          summary: "Writes are failing because the cluster has lost quorum"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/disaster-recovery.md#force-a-new-cluster
      - alert: HoldfastNoLeader
        expr: max by (job) (holdfast_needs{reason="no-leader"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Writes are failing because the cluster has had no leader for 10 seconds"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/alerts.md#no-leader
      - alert: HoldfastMemberCutOff
        expr: max by (job) (holdfast_needs{reason="cut-off"}) > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "A member cannot reach any other member"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/alerts.md#isolated-member
      - alert: HoldfastMemberSilent
        expr: max by (job) (holdfast_needs{reason="member-silent"}) > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "A member is not responding"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/membership.md#replace-a-dead-member
      - alert: HoldfastClockSkew
        expr: max by (job) (holdfast_needs{reason="clock-skew"}) > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "The members' clocks differ"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/alerts.md#clock-skew
      - alert: HoldfastMembersDisconnected
        expr: max by (job) (holdfast_needs{reason="members-disconnected"}) > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "Two running members cannot reach each other"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/alerts.md#disconnected-members
      - alert: HoldfastMemberBehind
        expr: max by (job) (holdfast_needs{reason="member-behind"}) > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "A running member cannot serve current data"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/alerts.md#a-member-is-behind
      - alert: HoldfastOtherCluster
        expr: max by (job) (holdfast_needs{reason="other-cluster"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "A member's address belongs to another cluster"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/alerts.md#another-cluster-contacts-this-member
      - alert: HoldfastNoSpace
        expr: max by (job) (holdfast_needs{reason="no-space"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Writes are rejected because a member has exceeded its quota or its disk is full"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/disk-failures.md#full-disks
      - alert: HoldfastDiskFills
        expr: max by (job) (holdfast_needs{reason="disk-fills"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The free space on a member's disk is close to the reserve"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/disk-failures.md#full-disks
      - alert: HoldfastDataDiffers
        expr: max by (job) (holdfast_needs{reason="data-differs"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "A member's data is inconsistent with the other members"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/disk-failures.md#older-copies
      - alert: HoldfastStateDamaged
        expr: max by (job) (holdfast_needs{reason="state-damaged"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A member's state is corrupt and has not been repaired from another member"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/disk-failures.md#automatic-repair
      - alert: HoldfastFilesDamaged
        expr: max by (job) (holdfast_needs{reason="files-damaged"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A member has corrupt files that it cannot repair automatically"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/disk-failures.md#corrupt-files
      - alert: HoldfastMemberDiskSlow
        expr: max by (job) (holdfast_needs{reason="disk-slow"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A member is not ready because its disk is slower than the disks of a majority"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/disk-failures.md#slow-disks
      - alert: HoldfastOpenFiles
        expr: max by (job) (holdfast_needs{reason="open-files"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A member rejects new clients because it is close to its limit on open files"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/reference/ports-and-limits.md#limits
      - alert: HoldfastCertificateEnds
        expr: max by (job) (holdfast_needs{reason="certificate-ends"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A member certificate has expired or expires soon"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/alerts.md#expiring-member-certificates
      - alert: HoldfastAuthorityEnds
        expr: max by (job) (holdfast_needs{reason="authority-ends"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A CA expires soon, and clients that trust it need a replacement"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/certificates/lifetimes.md#what-expires-when
      - alert: HoldfastIssuedCertificateEnds
        expr: max by (job) (holdfast_needs{reason="issued-certificate-ends"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "An issued certificate expires soon and has not been renewed"
          description: "Run `holdfast status` for the affected certificates and the recommended action."
          runbook: docs/certificates/issuing.md#monitor-expiring-certificates
      - alert: HoldfastGrantEnds
        expr: max by (job) (holdfast_needs{reason="grant-ends"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A declared grant is in use and expires soon"
          description: "Run `holdfast status` for the affected grants and the recommended action."
          runbook: docs/cluster/apply.md#renew-a-grant
      - alert: HoldfastApplyFailed
        expr: max by (job) (holdfast_needs{reason="apply-failed"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The last `holdfast apply` has failed, or has skipped or missing entries"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/apply.md#failed-runs
      - alert: HoldfastRemovedHostAccess
        expr: max by (job) (holdfast_needs{reason="removed-host-access"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "The host of a removed member still has admin access or can impersonate the public port"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/alerts.md#a-removed-host-has-access
      - alert: HoldfastUnrecordedCertificate
        expr: max by (job) (holdfast_needs{reason="unrecorded-certificate"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A client used a certificate that the cluster has no record of issuing"
          description: "Run `holdfast status` for the affected certificates and the recommended action."
          runbook: docs/security/credentials.md#unrecorded-certificates
      - alert: HoldfastAgentSilent
        expr: max by (job) (holdfast_needs{reason="agent-silent"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A Consul agent has lost contact with the cluster"
          description: "Run `holdfast status` for the affected agents and the recommended action."
          runbook: docs/cluster/consul-agents.md#connect-agents-to-holdfast-server
      - alert: HoldfastAgentBehind
        expr: max by (job) (holdfast_needs{reason="agent-behind"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A Consul agent is behind in a rotation"
          description: "Run `holdfast status` for the affected agents and the recommended action."
          runbook: docs/cluster/consul-agents.md#connect-agents-to-holdfast-server
      - alert: HoldfastMemberWaiting
        expr: max by (job) (holdfast_needs{reason="member-waiting"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A listed host has not joined the cluster"
          description: "Run `holdfast status` for the affected hosts and the recommended action."
          runbook: docs/cluster/member-list.md#problems
      - alert: HoldfastMemberUnlisted
        expr: max by (job) (holdfast_needs{reason="member-unlisted"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A member is missing from cluster.members"
          description: "Run `holdfast status` for the affected hosts and the recommended action."
          runbook: docs/cluster/member-list.md#problems
      - alert: HoldfastClusterConfig
        expr: max by (job) (holdfast_needs{reason="cluster-config"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The cluster section is invalid or differs between members"
          description: "Run `holdfast status` for the affected hosts and the recommended action."
          runbook: docs/cluster/member-list.md#problems
      - alert: HoldfastJoinSecret
        expr: max by (job) (holdfast_needs{reason="join-secret"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The join secret is revoked or differs between members"
          description: "Run `holdfast status` for the affected hosts and the recommended action."
          runbook: docs/cluster/member-list.md#problems
      - alert: HoldfastNameCollision
        expr: max by (job) (holdfast_needs{reason="name-collision"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A client certificate has the common name of another subject or user"
          description: "Run `holdfast status` for the affected certificates and the recommended action."
          runbook: docs/certificates/issuing.md#common-names-of-client-certificates
      - alert: HoldfastACLMismatch
        expr: max by (job) (holdfast_needs{reason="acl-mismatch"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The ACL settings of the Consul servers differ"
          description: "Give every server the same acl block."
          runbook: docs/security/consul-acls.md#enable-acls
      - alert: HoldfastKMSKeyDisabled
        expr: max by (job) (holdfast_needs{reason="kms-key-disabled"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "A client tried to decrypt with a disabled KMS key"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/security/kubernetes-encryption.md#disable-a-previous-key
      - alert: HoldfastCommandRefused
        expr: max by (job) (holdfast_needs{reason="command-refused"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A request was rejected because it triggered a bug in this release"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/troubleshooting.md#a-request-triggers-a-bug
      - alert: HoldfastReadOnly
        expr: max by (job) (holdfast_needs{reason="read-only"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The cluster is read-only"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/failover.md#fail-over
      - alert: HoldfastStandbyMissing
        expr: max by (job) (holdfast_needs{reason="standby-missing"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A standby has stopped replicating"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/failover.md#monitor-a-standby
      - alert: HoldfastFormerCluster
        expr: max by (job) (holdfast_needs{reason="former-cluster"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Clients may still be writing to the previous cluster after a failover"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/failover.md#fail-over
      - alert: HoldfastCopyRunning
        expr: max by (job) (holdfast_needs{reason="copy-running"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A copy of the cluster or of a member is running beside the original"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/copies.md#cloned-hosts-and-clusters
      - alert: HoldfastWritesLost
        expr: max by (job) (holdfast_needs{reason="writes-lost"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "The cluster lacks writes of its backups or of a previous cluster, which may include revocations"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/disaster-recovery.md#lost-writes
      - alert: HoldfastBackupFails
        expr: max by (job) (holdfast_needs{reason="backup-fails"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Scheduled backups are failing, so new writes are not backed up"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/backup.md#monitor-backups
      - alert: HoldfastBackupMissing
        expr: max by (job) (holdfast_needs{reason="backup-missing"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Scheduled backup files are missing from the backup destination"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/backup.md#monitor-backups
      - alert: HoldfastBackupEarlierRelease
        expr: max by (job) (holdfast_needs{reason="backup-earlier-release"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A member runs an older release that takes no backups while it is the leader"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/upgrades.md#upgrade-without-downtime
      - alert: HoldfastBackupCodePending
        expr: max by (job) (holdfast_needs{reason="backup-code-pending"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A printed backup recovery code has not been confirmed"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/helm-operations.md#rotate-the-keys
      - alert: HoldfastBackupDestinationDiffers
        expr: max by (job) (holdfast_needs{reason="backup-destination-differs"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The backup schedule does not match the members' configuration"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/restore-listed.md#change-the-destination
      - alert: HoldfastAuditLate
        expr: max by (job) (holdfast_needs{reason="audit-late"}) > 0
        for: 5m # do not page for a collector restart
        labels:
          severity: warning
        annotations:
          summary: "A member cannot export its audit log"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/security/audit-log.md#delivery-failures
      - alert: HoldfastAuditMissed
        expr: max by (job) (holdfast_needs{reason="audit-missed"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Audit events were deleted before they could be exported"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/security/audit-log.md#delivery-failures
      - alert: HoldfastKeyProviderUnavailable
        expr: max by (job) (holdfast_needs{reason="key-provider-unavailable"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "A member's key provider is unavailable, so the member could not restart"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/security/member-keys.md#a-key-provider-is-unavailable
      - alert: HoldfastKEKSourceMismatch
        expr: max by (job) (holdfast_needs{reason="kek-source-mismatch"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A member's configured key no longer opens its keyring, so the member could not restart"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/security/member-keys.md#the-source-does-not-open-the-keyring
      - alert: HoldfastKEKEphemeral
        expr: max by (job) (holdfast_needs{reason="kek-ephemeral"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "A member's key would be lost with its container, which would make its data unreadable"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/reference/upgrades.md#rescue-a-key-from-a-container
      - alert: HoldfastKeyProviderCircular
        expr: max by (job) (holdfast_needs{reason="key-provider-circular"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "A member's key provider depends on this cluster, so the cluster could not restart after a full outage"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/security/key-providers.md#dependency-cycles
      - alert: HoldfastRecoveryCodeMissing
        expr: max by (job) (holdfast_needs{reason="recovery-code-missing"}) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Only a key provider can open a member's data, and the member has no recovery code"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/security/encryption-at-rest.md#recovery-codes
      - alert: HoldfastKEKChangePending
        expr: max by (job) (holdfast_needs{reason="kek-change-pending"}) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A change of a member's key encryption key is unfinished, so the previous key still works"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/security/member-keys.md#a-kek-change-is-pending
      - alert: HoldfastReencryptionBlocked
        expr: max by (job) (holdfast_needs{reason="reencryption-blocked"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A member cannot re-encrypt its files, so its previous data keys are still in use"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/security/member-keys.md#re-encryption-is-blocked

      - alert: HoldfastBackupSuspended
        expr: max by (job) (holdfast_needs{reason="backup-suspended"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "A restore has suspended the backups, and no admin has resumed or ended them"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/restore.md#resume-the-backups
      - alert: HoldfastBackupNotShared
        expr: max by (job) (holdfast_needs{reason="backup-not-shared"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "A member does not see the backup directory that the leader writes to"
          description: "Run `holdfast status` for the affected members and the recommended action."
          runbook: docs/cluster/backup-destinations.md#directories
      - alert: HoldfastAgentsCutOff # each agent reports only its own state
        expr: count by (job) (holdfast_needs{reason="no-servers"} > 0)
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} Consul agents cannot reach any server"
          description: 'Query holdfast_needs{reason="no-servers"} to list the affected agents.'
          runbook: docs/cluster/alerts.md#agents-without-servers

  # Problems that are visible only over time.
  - name: holdfast-trends
    rules:
      - alert: HoldfastDown
        # Matches targets that were members within the last day. The alert also matches itself, so it keeps firing until the member is back.
        expr: 'up == 0 and on (job, instance) (count_over_time(holdfast_needs{reason="no-quorum"}[1d]) or ALERTS{alertname="HoldfastDown"})'
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not responding to Prometheus scrapes"
          runbook: docs/cluster/troubleshooting.md#a-running-member-exits
      - alert: HoldfastAllDown # no member is left to report the loss of quorum
        expr: 'max by (job) (up and on (job, instance) (count_over_time(holdfast_needs{reason="no-quorum"}[1d]) or ALERTS{alertname="HoldfastDown"})) == 0'
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "No member is responding to Prometheus scrapes"
          runbook: docs/cluster/troubleshooting.md#a-running-member-exits
      - alert: HoldfastNoBackupSchedule
        expr: 'max by (job) (holdfast_backup_scheduled) == 0'
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The cluster has no backup schedule"
          runbook: docs/cluster/alerts.md#no-backup-schedule
      - alert: HoldfastStoreFills
        expr: '(etcd_mvcc_db_total_size_in_use_in_bytes - holdfast_store_reclaimable_bytes or etcd_mvcc_db_total_size_in_use_in_bytes) / (etcd_server_quota_backend_bytes > 0) > 0.8'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The store on {{ $labels.instance }} is using {{ $value | humanizePercentage }} of its quota"
          runbook: docs/cluster/disk-failures.md#full-disks
      # HoldfastNoSpace covers the writes that the NOSPACE alarm refuses.
      - alert: HoldfastQuotaRefusals
        expr: 'sum by (job, cause) (increase(holdfast_quota_refusals_total{cause!="alarm"}[15m])) > 0'
        labels:
          severity: warning
        annotations:
          summary: "A {{ $labels.cause }} quota has refused writes in the last 15 minutes"
          runbook: docs/cluster/troubleshooting.md#writes-fail-for-lack-of-space
      - alert: HoldfastDiskSlow
        expr: 'histogram_quantile(0.99, sum by (job, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 0.5'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The 99th percentile WAL fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          runbook: docs/cluster/disk-failures.md#slow-disks
      # A stall that never ends is counted only once, so the rule also checks the level at which
      # writes stall.
      - alert: HoldfastWritesStall
        expr: 'increase(holdfast_storage_write_stalls_total[5m]) > 0 or holdfast_storage_l0_sublevels >= 24'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Writes on {{ $labels.instance }} keep stalling because the storage engine cannot keep up"
          runbook: docs/cluster/disk-failures.md#write-stalls
      - alert: HoldfastLeaderChanges
        expr: 'max by (job) (increase(etcd_server_leader_changes_seen_total[15m])) >= 4'
        labels:
          severity: warning
        annotations:
          summary: "The leader has changed {{ $value | humanize }} times in 15 minutes; each change blocks writes for about a second"
          runbook: docs/cluster/alerts.md#leader-changes

  # Alerts on standby metrics (`holdfast standby run --listen-metrics`).
  - name: holdfast-standbys
    rules:
      - alert: HoldfastStandbyDiverged
        expr: 'holdfast_standby_diverged == 1'
        labels:
          severity: critical
        annotations:
          summary: "The standby {{ $labels.instance }} has stopped replicating because it may contain writes that its cluster has lost"
          runbook: docs/cluster/failover.md#a-diverged-standby
      - alert: HoldfastStandbyDisconnected
        expr: 'holdfast_standby_connected == 0 unless holdfast_standby_diverged == 1'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The standby {{ $labels.instance }} is not connected to its cluster"
          runbook: docs/cluster/failover.md#monitor-a-standby
      - alert: HoldfastStandbyBehind
        expr: 'time() - holdfast_standby_covered_timestamp_seconds > 60 and holdfast_standby_connected == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The standby {{ $labels.instance }} is more than a minute behind its cluster"
          runbook: docs/cluster/failover.md#monitor-a-standby
      - alert: HoldfastStandbyNotReady
        expr: 'holdfast_standby_problems > 0 and holdfast_standby_connected == 1 and time() - holdfast_standby_covered_timestamp_seconds <= 60'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The standby {{ $labels.instance }} is replicating, but `holdfast standby status` reports a problem"
          runbook: docs/cluster/failover.md#monitor-a-standby
      - alert: HoldfastStandbyDown
        expr: 'up == 0 and on (job, instance) (count_over_time(holdfast_standby_connected[1d]) or ALERTS{alertname="HoldfastStandbyDown"}) unless on (job, instance) ALERTS{alertname="HoldfastDown"}'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The standby {{ $labels.instance }} is not responding to Prometheus scrapes"
          runbook: docs/cluster/failover.md#monitor-a-standby
