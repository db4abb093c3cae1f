# promtool test rules alerts_test.yaml
rule_files:
  - alerts.yaml
evaluation_interval: 5s
tests:
  - name: one alert for a cluster, although every member knows it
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
              summary: A member does not answer
              description: "`holdfast status` says which member it is, and what to do."
              runbook: docs/cluster/membership.md#replace-a-dead-member
      - {eval_time: 40s, alertname: HoldfastNoQuorum, exp_alerts: []}
  - name: a collector of the audit record that is restarted, and one that stays away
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
              summary: A member cannot send its audit record
              description: "`holdfast status` says which member it is, and what to do."
              runbook: docs/security/audit-log.md#delivery-failures
      - {eval_time: 630s, alertname: HoldfastAuditMissed, exp_alerts: []}
      - eval_time: 870s
        alertname: HoldfastAuditMissed
        exp_alerts:
          - exp_labels: {severity: critical, job: a}
            exp_annotations:
              summary: Events of an audit record were removed before they could be sent
              description: "`holdfast status` says which member it is, and what to do."
              runbook: docs/security/audit-log.md#delivery-failures
  - name: one member that is cut off is no lost quorum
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
              summary: "Nothing can be written: too few voting members answer"
              description: "`holdfast status` says which member it is, and what to do."
              runbook: docs/cluster/disaster-recovery.md#force-a-new-cluster
  - name: a member that Prometheus does not reach, and another target that is no member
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
              summary: 1 does not answer Prometheus
              runbook: docs/cluster/troubleshooting.md#a-running-member-exits
  - name: all members are down for days, and one of another cluster
    interval: 1m
    input_series:
      - {series: 'up{job="a", instance="1"}', values: '1x10 0x3000'}
      - {series: 'up{job="a", instance="2"}', values: '1x10 0x3000'}
      - {series: 'up{job="b", instance="3"}', values: '1x10 0x2000 1x1000'}
      - {series: 'up{job="b", instance="4"}', values: '1x3010'}
      - {series: 'holdfast_needs{job="a", instance="1", reason="no-quorum"}', values: '0x10 stale'}
      - {series: 'holdfast_needs{job="a", instance="2", reason="no-quorum"}', values: '0x10 stale'}
      - {series: 'holdfast_needs{job="b", instance="3", reason="no-quorum"}', values: '0x10 stale'}
      - {series: 'holdfast_needs{job="b", instance="4", reason="no-quorum"}', values: '0x3010'}
    alert_rule_test:
      - {eval_time: 10m, alertname: HoldfastAllDown, exp_alerts: []}
      - eval_time: 30h
        alertname: HoldfastAllDown
        exp_alerts:
          - exp_labels: {severity: critical, job: a}
            exp_annotations: {summary: No member answers Prometheus, runbook: docs/cluster/troubleshooting.md#a-running-member-exits}
      - eval_time: 30h
        alertname: HoldfastDown
        exp_alerts:
          - exp_labels: {severity: warning, job: a, instance: "1"}
            exp_annotations: {summary: 1 does not answer Prometheus, runbook: docs/cluster/troubleshooting.md#a-running-member-exits}
          - exp_labels: {severity: warning, job: a, instance: "2"}
            exp_annotations: {summary: 2 does not answer Prometheus, runbook: docs/cluster/troubleshooting.md#a-running-member-exits}
          - exp_labels: {severity: warning, job: b, instance: "3"}
            exp_annotations: {summary: 3 does not answer Prometheus, runbook: docs/cluster/troubleshooting.md#a-running-member-exits}
      - eval_time: 40h
        alertname: HoldfastDown
        exp_alerts:
          - exp_labels: {severity: warning, job: a, instance: "1"}
            exp_annotations: {summary: 1 does not answer Prometheus, runbook: docs/cluster/troubleshooting.md#a-running-member-exits}
          - exp_labels: {severity: warning, job: a, instance: "2"}
            exp_annotations: {summary: 2 does not answer Prometheus, runbook: docs/cluster/troubleshooting.md#a-running-member-exits}
  - name: a store that fills, and one without a quota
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
              summary: The store of 1 uses 90% of its quota
              runbook: docs/cluster/disk-failures.md#full-disks
  - name: a slow disk, and leaders that change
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
              summary: One in a hundred writes waits 972.8ms for the disk of 1
              runbook: docs/cluster/disk-failures.md#slow-disks
      - eval_time: 15m
        alertname: HoldfastLeaderChanges
        exp_alerts:
          - exp_labels: {severity: warning, job: a}
            exp_annotations:
              summary: "The leader has changed 8 times in 15 minutes: each time nobody could write for a second"
              runbook: docs/cluster/alerts.md#leader-changes
  - name: agents that have lost their servers, among others and servers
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
              summary: 2 Consul agents get no answer of any server
              description: 'holdfast_needs{reason="no-servers"} says which.'
              runbook: docs/cluster/alerts.md#agents-without-servers
      - {eval_time: 50s, alertname: HoldfastNoQuorum, exp_alerts: []}
  - name: each fault of a standby has one alert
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
              summary: "The standby diverged has stopped following: it may have writes that its cluster has lost"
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
              summary: "The standby blocked follows, but `holdfast follow status` lists a problem"
              runbook: docs/cluster/failover.md#monitor-a-standby
      - eval_time: 15m
        alertname: HoldfastStandbyDown
        exp_alerts:
          - exp_labels: {severity: warning, job: s, instance: dead}
            exp_annotations:
              summary: "The standby dead does not answer Prometheus"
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
