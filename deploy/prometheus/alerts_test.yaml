# promtool test rules alerts_test.yaml
rule_files:
  - alerts.yaml
evaluation_interval: 5s
tests:
  - name: one alert per cluster, although every member reports the problem
    interval: 5s
    input_series:
      - {series: 'holdfast_needs{job="a", instance="1", reason="member-silent"}', values: '0 0 1x60'}
      - {series: 'holdfast_needs{job="a", instance="2", reason="member-silent"}', values: '0 1x61'}
      - {series: 'holdfast_needs{job="b", instance="3", reason="member-silent"}', values: '0x62'}
      - {series: 'holdfast_needs{job="a", instance="1", reason="no-quorum"}', values: '0x62'}
    alert_rule_test:
      - {eval_time: 30s, alertname: HoldfastMemberSilent, exp_alerts: []}
      - eval_time: 40s
        alertname: HoldfastMemberSilent
        exp_alerts:
          - exp_labels: {severity: warning, job: a}
            exp_annotations:
              summary: A member is not responding
              description: "Run `holdfast status` for the affected members and the recommended action."
              runbook: docs/cluster/membership.md#replace-a-dead-member
      - {eval_time: 40s, alertname: HoldfastNoQuorum, exp_alerts: []}
  - name: an audit log collector that restarts, and a collector that stays down
    interval: 5s
    input_series:
      - {series: 'holdfast_needs{job="a", instance="1", reason="audit-late"}', values: '0 1x30 0x30 1x120'}
      - {series: 'holdfast_needs{job="a", instance="1", reason="audit-missed"}', values: '0x170 1x10'}
    alert_rule_test:
      - {eval_time: 150s, alertname: HoldfastAuditLate, exp_alerts: []}
      - {eval_time: 300s, alertname: HoldfastAuditLate, exp_alerts: []}
      - eval_time: 630s
        alertname: HoldfastAuditLate
        exp_alerts:
          - exp_labels: {severity: warning, job: a}
            exp_annotations:
              summary: A member cannot export its audit log
              description: "Run `holdfast status` for the affected members and the recommended action."
              runbook: docs/security/audit-log.md#delivery-failures
      - {eval_time: 630s, alertname: HoldfastAuditMissed, exp_alerts: []}
      - eval_time: 870s
        alertname: HoldfastAuditMissed
        exp_alerts:
          - exp_labels: {severity: critical, job: a}
            exp_annotations:
              summary: Audit events were deleted before they could be exported
              description: "Run `holdfast status` for the affected members and the recommended action."
              runbook: docs/security/audit-log.md#delivery-failures
  - name: a key that would be lost with its container
    interval: 30s
    input_series:
      - {series: 'holdfast_needs{job="a", instance="1", reason="kek-ephemeral"}', values: '0x4 1x10'}
    alert_rule_test:
      - {eval_time: 1m, alertname: HoldfastKEKEphemeral, exp_alerts: []}
      - eval_time: 4m
        alertname: HoldfastKEKEphemeral
        exp_alerts:
          - exp_labels: {severity: critical, job: a}
            exp_annotations:
              summary: "A member's key would be lost with its container, which would make its data unreadable"
              description: "Run `holdfast status` for the affected members and the recommended action."
              runbook: docs/reference/upgrades.md#rescue-a-key-from-a-container
  - name: key problems that pass, and key problems that stay
    interval: 30s
    input_series:
      - {series: 'holdfast_needs{job="a", instance="1", reason="key-provider-unavailable"}', values: '0 1 0x7 1x140'}
      - {series: 'holdfast_needs{job="a", instance="1", reason="kek-source-mismatch"}', values: '0 1 0x7 1x140'}
      - {series: 'holdfast_needs{job="a", instance="1", reason="kek-change-pending"}', values: '0 1 0x7 1x140'}
      - {series: 'holdfast_needs{job="a", instance="1", reason="reencryption-blocked"}', values: '0 1 0x7 1x140'}
      - {series: 'holdfast_needs{job="a", instance="1", reason="key-provider-circular"}', values: '0x8 1x140'}
    alert_rule_test:
      - {eval_time: 4m, alertname: HoldfastKeyProviderCircular, exp_alerts: []}
      - eval_time: 5m
        alertname: HoldfastKeyProviderCircular
        exp_alerts:
          - exp_labels: {severity: critical, job: a}
            exp_annotations:
              summary: "A member's key provider depends on this cluster, so the cluster could not restart after a full outage"
              description: "Run `holdfast status` for the affected members and the recommended action."
              runbook: docs/security/key-providers.md#dependency-cycles
      - {eval_time: 55s, alertname: HoldfastKeyProviderUnavailable, exp_alerts: []}
      - {eval_time: 6m, alertname: HoldfastKeyProviderUnavailable, exp_alerts: []}
      - eval_time: 7m
        alertname: HoldfastKeyProviderUnavailable
        exp_alerts:
          - exp_labels: {severity: warning, job: a}
            exp_annotations:
              summary: "A member's key provider is unavailable, so the member could not restart"
              description: "Run `holdfast status` for the affected members and the recommended action."
              runbook: docs/security/member-keys.md#a-key-provider-is-unavailable
      - {eval_time: 55s, alertname: HoldfastKEKSourceMismatch, exp_alerts: []}
      - {eval_time: 5m, alertname: HoldfastKEKSourceMismatch, exp_alerts: []}
      - eval_time: 6m
        alertname: HoldfastKEKSourceMismatch
        exp_alerts:
          - exp_labels: {severity: critical, job: a}
            exp_annotations:
              summary: "A member's configured key no longer opens its keyring, so the member could not restart"
              description: "Run `holdfast status` for the affected members and the recommended action."
              runbook: docs/security/member-keys.md#the-source-does-not-open-the-keyring
      - {eval_time: 55s, alertname: HoldfastKEKChangePending, exp_alerts: []}
      - {eval_time: 64m, alertname: HoldfastKEKChangePending, exp_alerts: []}
      - eval_time: 65m
        alertname: HoldfastKEKChangePending
        exp_alerts:
          - exp_labels: {severity: warning, job: a}
            exp_annotations:
              summary: "A change of a member's key encryption key is unfinished, so the previous key still works"
              description: "Run `holdfast status` for the affected members and the recommended action."
              runbook: docs/security/member-keys.md#a-kek-change-is-pending
      - {eval_time: 55s, alertname: HoldfastReencryptionBlocked, exp_alerts: []}
      - {eval_time: 14m, alertname: HoldfastReencryptionBlocked, exp_alerts: []}
      - eval_time: 15m
        alertname: HoldfastReencryptionBlocked
        exp_alerts:
          - exp_labels: {severity: warning, job: a}
            exp_annotations:
              summary: "A member cannot re-encrypt its files, so its previous data keys are still in use"
              description: "Run `holdfast status` for the affected members and the recommended action."
              runbook: docs/security/member-keys.md#re-encryption-is-blocked
  - name: one isolated member does not mean that quorum is lost
    interval: 5s
    input_series:
      - {series: 'holdfast_needs{job="a", instance="1", reason="cut-off"}', values: '1x60'}
      - {series: 'holdfast_needs{job="a", instance="2", reason="cut-off"}', values: '0x20 1x40'}
      - {series: 'holdfast_needs{job="a", instance="2", reason="no-quorum"}', values: '0x60'}
    alert_rule_test:
      - {eval_time: 60s, alertname: HoldfastNoQuorum, exp_alerts: []}
      - eval_time: 150s
        alertname: HoldfastNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical, job: a}
            exp_annotations:
              summary: "Writes are failing because the cluster has lost quorum"
              description: "Run `holdfast status` for the affected members and the recommended action."
              runbook: docs/cluster/disaster-recovery.md#force-a-new-cluster
  - name: an unreachable member, and an unreachable target that is not a member
    interval: 5s
    input_series:
      - {series: 'up{job="a", instance="1"}', values: '1x6 0x60'}
      - {series: 'up{job="other", instance="9"}', values: '1x6 0x60'}
      - {series: 'holdfast_needs{job="a", instance="1", reason="no-quorum"}', values: '0x6'}
    alert_rule_test:
      - {eval_time: 30s, alertname: HoldfastDown, exp_alerts: []}
      - eval_time: 90s
        alertname: HoldfastDown
        exp_alerts:
          - exp_labels: {severity: warning, job: a, instance: "1"}
            exp_annotations:
              summary: 1 is not responding to Prometheus scrapes
              runbook: docs/cluster/troubleshooting.md#a-running-member-exits
  - name: a store that is nearly full, and a store without a quota
    interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="a", instance="1"}', values: '90x30'}
      - {series: 'etcd_server_quota_backend_bytes{job="a", instance="1"}', values: '100x30'}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="b", instance="2"}', values: '90x30'}
      - {series: 'etcd_server_quota_backend_bytes{job="b", instance="2"}', values: '0x30'}
    alert_rule_test:
      - eval_time: 15m
        alertname: HoldfastStoreFills
        exp_alerts:
          - exp_labels: {severity: warning, job: a, instance: "1"}
            exp_annotations:
              summary: The store on 1 is using 90% of its quota
              runbook: docs/cluster/disk-failures.md#full-disks
  - name: a slow disk, and frequent leader changes
    interval: 30s
    input_series:
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="a", instance="1", le="0.512"}', values: '0+90x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="a", instance="1", le="1.024"}', values: '0+100x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="a", instance="1", le="+Inf"}', values: '0+100x60'}
      - {series: 'etcd_server_leader_changes_seen_total{job="a", instance="1"}', values: '1x20 1+1x8 9x30'}
    alert_rule_test:
      - eval_time: 15m
        alertname: HoldfastDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: a, instance: "1"}
            exp_annotations:
              summary: The 99th percentile WAL fsync latency on 1 is 972.8ms
              runbook: docs/cluster/disk-failures.md#slow-disks
      - eval_time: 15m
        alertname: HoldfastLeaderChanges
        exp_alerts:
          - exp_labels: {severity: warning, job: a}
            exp_annotations:
              summary: "The leader has changed 8 times in 15 minutes; each change blocks writes for about a second"
              runbook: docs/cluster/alerts.md#leader-changes
  - name: a quota that refuses a few writes on two members, and an alarm
    interval: 1m
    input_series:
      - {series: 'holdfast_quota_refusals_total{job="a", instance="1", cause="prefix"}', values: '0x4 1x30'}
      - {series: 'holdfast_quota_refusals_total{job="a", instance="2", cause="prefix"}', values: '0x4 3x30'}
      - {series: 'holdfast_quota_refusals_total{job="a", instance="1", cause="store"}', values: '0x35'}
      - {series: 'holdfast_quota_refusals_total{job="a", instance="1", cause="alarm"}', values: '0+1x35'}
    alert_rule_test:
      - {eval_time: 4m, alertname: HoldfastQuotaRefusals, exp_alerts: []}
      - eval_time: 6m
        alertname: HoldfastQuotaRefusals
        exp_alerts:
          - exp_labels: {severity: warning, job: a, cause: prefix}
            exp_annotations:
              summary: A prefix quota has refused writes in the last 15 minutes
              runbook: docs/cluster/troubleshooting.md#writes-fail-for-lack-of-space
      - {eval_time: 25m, alertname: HoldfastQuotaRefusals, exp_alerts: []}
  - name: repeated write stalls, an endless stall, a short burst, and an unready member
    interval: 1m
    input_series:
      - {series: 'holdfast_storage_write_stalls_total{job="a", instance="1"}', values: '0+1x30'}
      - {series: 'holdfast_storage_write_stalls_total{job="a", instance="2"}', values: '0 1x29'}
      - {series: 'holdfast_storage_l0_sublevels{job="a", instance="2"}', values: '3 24x29'}
      - {series: 'holdfast_storage_write_stalls_total{job="a", instance="3"}', values: '0x14 9x15'}
      - {series: 'holdfast_needs{job="a", instance="1", reason="disk-slow"}', values: '1x30'}
    alert_rule_test:
      - eval_time: 18m
        alertname: HoldfastWritesStall
        exp_alerts:
          - exp_labels: {severity: warning, job: a, instance: "1"}
            exp_annotations:
              summary: Writes on 1 keep stalling because the storage engine cannot keep up
              runbook: docs/cluster/disk-failures.md#write-stalls
          - exp_labels: {severity: warning, job: a, instance: "2"}
            exp_annotations:
              summary: Writes on 2 keep stalling because the storage engine cannot keep up
              runbook: docs/cluster/disk-failures.md#write-stalls
      - eval_time: 2m
        alertname: HoldfastMemberDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: a}
            exp_annotations:
              summary: A member is not ready because its disk is slower than the disks of a majority
              description: Run `holdfast status` for the affected members and the recommended action.
              runbook: docs/cluster/disk-failures.md#slow-disks
  - name: disconnected agents among healthy agents and servers
    interval: 5s
    input_series:
      - {series: 'holdfast_needs{job="consul", instance="1", reason="no-servers"}', values: '0 0 1x60'}
      - {series: 'holdfast_needs{job="consul", instance="2", reason="no-servers"}', values: '0 0 1x60'}
      - {series: 'holdfast_needs{job="consul", instance="3", reason="no-servers"}', values: '0x62'}
      - {series: 'holdfast_needs{job="consul", instance="4", reason="no-quorum"}', values: '0x62'}
      - {series: 'holdfast_needs{job="well", instance="1", reason="no-servers"}', values: '0 1 0x60'}
    alert_rule_test:
      - {eval_time: 30s, alertname: HoldfastAgentsCutOff, exp_alerts: []}
      - eval_time: 50s
        alertname: HoldfastAgentsCutOff
        exp_alerts:
          - exp_labels: {severity: warning, job: consul}
            exp_annotations:
              summary: 2 Consul agents cannot reach any server
              description: 'Query holdfast_needs{reason="no-servers"} to list the affected agents.'
              runbook: docs/cluster/alerts.md#agents-without-servers
      - {eval_time: 50s, alertname: HoldfastNoQuorum, exp_alerts: []}
  - name: each standby failure triggers exactly one alert
    interval: 1m
    input_series:
      - {series: 'holdfast_standby_connected{job="s", instance="healthy"}', values: '1x20'}
      - {series: 'holdfast_standby_diverged{job="s", instance="healthy"}', values: '0x20'}
      - {series: 'holdfast_standby_covered_timestamp_seconds{job="s", instance="healthy"}', values: '0+60x20'}
      - {series: 'holdfast_standby_problems{job="s", instance="healthy"}', values: '0x20'}
      - {series: 'holdfast_standby_connected{job="s", instance="diverged"}', values: '0x20'}
      - {series: 'holdfast_standby_diverged{job="s", instance="diverged"}', values: '1x20'}
      - {series: 'holdfast_standby_covered_timestamp_seconds{job="s", instance="diverged"}', values: '0x20'}
      - {series: 'holdfast_standby_problems{job="s", instance="diverged"}', values: '1x20'}
      - {series: 'holdfast_standby_connected{job="s", instance="away"}', values: '0x20'}
      - {series: 'holdfast_standby_diverged{job="s", instance="away"}', values: '0x20'}
      - {series: 'holdfast_standby_covered_timestamp_seconds{job="s", instance="away"}', values: '0x20'}
      - {series: 'holdfast_standby_problems{job="s", instance="away"}', values: '1x20'}
      - {series: 'holdfast_standby_connected{job="s", instance="slow"}', values: '1x20'}
      - {series: 'holdfast_standby_diverged{job="s", instance="slow"}', values: '0x20'}
      - {series: 'holdfast_standby_covered_timestamp_seconds{job="s", instance="slow"}', values: '0+10x20'}
      - {series: 'holdfast_standby_problems{job="s", instance="slow"}', values: '1x20'}
      - {series: 'holdfast_standby_connected{job="s", instance="blocked"}', values: '1x20'}
      - {series: 'holdfast_standby_diverged{job="s", instance="blocked"}', values: '0x20'}
      - {series: 'holdfast_standby_covered_timestamp_seconds{job="s", instance="blocked"}', values: '0+60x20'}
      - {series: 'holdfast_standby_problems{job="s", instance="blocked"}', values: '1x20'}
      - {series: 'holdfast_standby_connected{job="s", instance="dead"}', values: '1 stale'}
      - {series: 'up{job="s", instance="dead"}', values: '1 0x19'}
    alert_rule_test:
      - {eval_time: 1m, alertname: HoldfastStandbyDisconnected, exp_alerts: []}
      - eval_time: 15m
        alertname: HoldfastStandbyDiverged
        exp_alerts:
          - exp_labels: {severity: critical, job: s, instance: diverged}
            exp_annotations:
              summary: "The standby diverged has stopped replicating because it may contain writes that its cluster has lost"
              runbook: docs/cluster/failover.md#a-diverged-standby
      - eval_time: 15m
        alertname: HoldfastStandbyDisconnected
        exp_alerts:
          - exp_labels: {severity: warning, job: s, instance: away}
            exp_annotations:
              summary: "The standby away is not connected to its cluster"
              runbook: docs/cluster/failover.md#monitor-a-standby
      - eval_time: 15m
        alertname: HoldfastStandbyBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: s, instance: slow}
            exp_annotations:
              summary: "The standby slow is more than a minute behind its cluster"
              runbook: docs/cluster/failover.md#monitor-a-standby
      - eval_time: 15m
        alertname: HoldfastStandbyNotReady
        exp_alerts:
          - exp_labels: {severity: warning, job: s, instance: blocked}
            exp_annotations:
              summary: "The standby blocked is replicating, but `holdfast standby status` reports a problem"
              runbook: docs/cluster/failover.md#monitor-a-standby
      - eval_time: 15m
        alertname: HoldfastStandbyDown
        exp_alerts:
          - exp_labels: {severity: warning, job: s, instance: dead}
            exp_annotations:
              summary: "The standby dead is not responding to Prometheus scrapes"
              runbook: docs/cluster/failover.md#monitor-a-standby
  - name: a new cluster has an hour to get a backup schedule
    interval: 1m
    input_series:
      - {series: 'holdfast_backup_scheduled{job="s", instance="1"}', values: '0x70 1x10'}
      - {series: 'holdfast_backup_scheduled{job="s", instance="2"}', values: '0x70 1x10'}
    alert_rule_test:
      - {eval_time: 50m, alertname: HoldfastNoBackupSchedule, exp_alerts: []}
      - eval_time: 65m
        alertname: HoldfastNoBackupSchedule
        exp_alerts:
          - exp_labels: {severity: warning, job: s}
            exp_annotations:
              summary: "The cluster has no backup schedule"
              runbook: docs/cluster/alerts.md#no-backup-schedule
      - {eval_time: 75m, alertname: HoldfastNoBackupSchedule, exp_alerts: []}
