# promtool test rules alerts_days_test.yaml
# This case spans days, so it evaluates the rules less often than alerts_test.yaml.
rule_files:
  - alerts.yaml
evaluation_interval: 2m
tests:
  - name: all members are down for days, as is one member of another cluster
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
            exp_annotations: {summary: No member is responding to Prometheus scrapes, runbook: docs/cluster/troubleshooting.md#a-running-member-exits}
      - eval_time: 30h
        alertname: HoldfastDown
        exp_alerts:
          - exp_labels: {severity: warning, job: a, instance: "1"}
            exp_annotations: {summary: 1 is not responding to Prometheus scrapes, runbook: docs/cluster/troubleshooting.md#a-running-member-exits}
          - exp_labels: {severity: warning, job: a, instance: "2"}
            exp_annotations: {summary: 2 is not responding to Prometheus scrapes, runbook: docs/cluster/troubleshooting.md#a-running-member-exits}
          - exp_labels: {severity: warning, job: b, instance: "3"}
            exp_annotations: {summary: 3 is not responding to Prometheus scrapes, runbook: docs/cluster/troubleshooting.md#a-running-member-exits}
      - eval_time: 40h
        alertname: HoldfastDown
        exp_alerts:
          - exp_labels: {severity: warning, job: a, instance: "1"}
            exp_annotations: {summary: 1 is not responding to Prometheus scrapes, runbook: docs/cluster/troubleshooting.md#a-running-member-exits}
          - exp_labels: {severity: warning, job: a, instance: "2"}
            exp_annotations: {summary: 2 is not responding to Prometheus scrapes, runbook: docs/cluster/troubleshooting.md#a-running-member-exits}
