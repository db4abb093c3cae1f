# Alert rules for Prometheus. docs/cluster/alerts.md says how members are scraped, and what each alert means.

groups:
  # What `holdfast status` names, too. Every member knows it of the whole cluster, so one alert comes for each job.
  - name: holdfast-needs
    rules:
      - alert: HoldfastNoQuorum # a member that is cut off cannot know; if every member says one or the other, there is none
        expr: min by (job) (sum by (job, instance) (holdfast_needs{reason=~"no-quorum|cut-off"})) > 0
        labels:
          severity: critical
        annotations:
          summary: "Nothing can be written: too few voting members answer"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/disaster-recovery.md#force-a-new-cluster
      - alert: HoldfastNoLeader
        expr: max by (job) (holdfast_needs{reason="no-leader"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Nothing can be written: there has been no leader for 10 seconds"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/alerts.md#no-leader
      - alert: HoldfastMemberCutOff
        expr: max by (job) (holdfast_needs{reason="cut-off"}) > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "A member reaches none of the others"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/alerts.md#isolated-member
      - alert: HoldfastMemberSilent
        expr: max by (job) (holdfast_needs{reason="member-silent"}) > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "A member does not answer"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/membership.md#replace-a-dead-member
      - alert: HoldfastNoSpace
        expr: max by (job) (holdfast_needs{reason="no-space"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Writes are refused: the quota or the disk of a member is full"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/disk-failures.md#full-disks
      - alert: HoldfastDataDiffers
        expr: max by (job) (holdfast_needs{reason="data-differs"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "The data of a member differs from that of the others"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/disk-failures.md#older-copies
      - alert: HoldfastStateDamaged
        expr: max by (job) (holdfast_needs{reason="state-damaged"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The state of a member is damaged, and no other one has sent it a good one"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/disk-failures.md#automatic-repair
      - alert: HoldfastFilesDamaged
        expr: max by (job) (holdfast_needs{reason="files-damaged"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A member has damaged files that it does not replace by itself"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/disk-failures.md#corrupt-files
      - alert: HoldfastCertificateEnds
        expr: max by (job) (holdfast_needs{reason="certificate-ends"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A certificate of a member ends soon, or has ended"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/alerts.md#expiring-member-certificates
      - alert: HoldfastAuthorityEnds
        expr: max by (job) (holdfast_needs{reason="authority-ends"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "An authority ends soon: whoever trusts it needs another one"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/certificates/managing-cas.md#lifetimes-and-expiry
      - alert: HoldfastIssuedCertificateEnds
        expr: max by (job) (holdfast_needs{reason="issued-certificate-ends"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A certificate that an authority has issued ends soon, and nobody has renewed it"
          description: "`holdfast status` says whose it is, and what to do."
          runbook: docs/certificates/issuing.md#monitor-expiring-certificates
      - alert: HoldfastRemovedHostAccess
        expr: max by (job) (holdfast_needs{reason="removed-host-access"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "The host of a removed member is still an admin, or can pose as the public port"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/alerts.md#a-removed-host-has-access
      - alert: HoldfastCommandRefused
        expr: max by (job) (holdfast_needs{reason="command-refused"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A request met a defect of this release, and was refused"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/troubleshooting.md#a-request-triggers-a-bug
      - alert: HoldfastReadOnly
        expr: max by (job) (holdfast_needs{reason="read-only"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The cluster is read-only"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/failover.md#fail-over
      - alert: HoldfastStandbyMissing
        expr: max by (job) (holdfast_needs{reason="standby-missing"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "A standby does not follow any more"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/failover.md#monitor-a-standby
      - alert: HoldfastFormerCluster
        expr: max by (job) (holdfast_needs{reason="former-cluster"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Clients may still write to the cluster that this one has taken over from"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/failover.md#fail-over
      - alert: HoldfastBackupFails
        expr: max by (job) (holdfast_needs{reason="backup-fails"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "The schedule's backups fail: new writes are in none"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/backup.md#monitor-backups
      - alert: HoldfastBackupMissing
        expr: max by (job) (holdfast_needs{reason="backup-missing"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Files of the schedule's backups are gone from their place"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/backup.md#monitor-backups
      - alert: HoldfastBackupEarlierRelease
        expr: max by (job) (holdfast_needs{reason="backup-earlier-release"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A member runs an earlier release, which makes no backups while it leads"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/cluster/upgrades.md#upgrading-from-9c6d4d8
      - alert: HoldfastAuditLate
        expr: max by (job) (holdfast_needs{reason="audit-late"}) > 0
        for: 5m # a collector that is restarted is no reason to wake anybody
        labels:
          severity: warning
        annotations:
          summary: "A member cannot send its audit record"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/security/audit-log.md#delivery-failures
      - alert: HoldfastAuditMissed
        expr: max by (job) (holdfast_needs{reason="audit-missed"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "Events of an audit record were removed before they could be sent"
          description: "`holdfast status` says which member it is, and what to do."
          runbook: docs/security/audit-log.md#delivery-failures

      - alert: HoldfastAgentsCutOff # each agent knows it of itself only
        expr: count by (job) (holdfast_needs{reason="no-servers"} > 0)
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} Consul agents get no answer of any server"
          description: 'holdfast_needs{reason="no-servers"} says which.'
          runbook: docs/cluster/alerts.md#agents-without-servers

  # What only the course of time shows.
  - name: holdfast-trends
    rules:
      - alert: HoldfastDown
        # What was a member within a day. The alert itself remembers it for longer, so it does not end before the member is back.
        expr: 'up == 0 and on (job, instance) (count_over_time(holdfast_needs{reason="no-quorum"}[1d]) or ALERTS{alertname="HoldfastDown"})'
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          runbook: docs/cluster/troubleshooting.md#a-running-member-exits
      - alert: HoldfastAllDown # no member is left that could say that there is no quorum
        expr: 'max by (job) (up and on (job, instance) (count_over_time(holdfast_needs{reason="no-quorum"}[1d]) or ALERTS{alertname="HoldfastDown"})) == 0'
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "No member answers Prometheus"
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
        expr: 'etcd_mvcc_db_total_size_in_use_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.8'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The store of {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota"
          runbook: docs/cluster/disk-failures.md#full-disks
      - alert: HoldfastDiskSlow
        expr: 'histogram_quantile(0.99, sum by (job, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 0.5'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "One in a hundred writes waits {{ $value | humanizeDuration }} for the disk of {{ $labels.instance }}"
          runbook: docs/cluster/disk-failures.md#slow-disks
      - alert: HoldfastLeaderChanges
        expr: 'max by (job) (increase(etcd_server_leader_changes_seen_total[15m])) >= 4'
        labels:
          severity: warning
        annotations:
          summary: "The leader has changed {{ $value | humanize }} times in 15 minutes: each time nobody could write for a second"
          runbook: docs/cluster/alerts.md#leader-changes

  # From standbys (`holdfast follow --listen-metrics`).
  - name: holdfast-standbys
    rules:
      - alert: HoldfastStandbyDiverged
        expr: 'holdfast_standby_diverged == 1'
        labels:
          severity: critical
        annotations:
          summary: "The standby {{ $labels.instance }} has stopped following: it may have writes that its cluster has lost"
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
          summary: "The standby {{ $labels.instance }} follows, but `holdfast follow status` lists a problem"
          runbook: docs/cluster/failover.md#monitor-a-standby
      - alert: HoldfastStandbyDown
        expr: 'up == 0 and on (job, instance) (count_over_time(holdfast_standby_connected[1d]) or ALERTS{alertname="HoldfastStandbyDown"}) unless on (job, instance) ALERTS{alertname="HoldfastDown"}'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The standby {{ $labels.instance }} does not answer Prometheus"
          runbook: docs/cluster/failover.md#monitor-a-standby
