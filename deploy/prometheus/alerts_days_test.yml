# promtool test rules alerts_days_test.yml
# These histories last days, so they are evaluated less often than those in alerts_test.yml.
rule_files: [alerts.yml]
evaluation_interval: 30m
tests:
  - name: one of two jobs disappears
    interval: 30m
    input_series:
      - {series: 'up{job="paxos", instance="n1"}', values: "1x50"}
      - {series: 'paxos_rsm_voters{job="paxos", instance="n1"}', values: "1x50"}
      - {series: 'up{job="paxos-keys", instance="n1"}', values: "1 stale"}
      - {series: 'paxos_rsm_voters{job="paxos-keys", instance="n1"}', values: "1 stale"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="PaxosTargetsMissing", alertstate="firing"}) or vector(0)', eval_time: 30m, exp_samples: [{value: 0}]}
      - {expr: 'count(ALERTS{alertname="PaxosTargetsMissing", alertstate="firing"}) or vector(0)', eval_time: 1h, exp_samples: [{value: 1}]}
      - {expr: 'count(ALERTS{alertname="PaxosTargetsMissing", alertstate="firing"}) or vector(0)', eval_time: 23h, exp_samples: [{value: 1}]}
      - {expr: 'count(ALERTS{alertname="PaxosTargetsMissing", alertstate="firing"}) or vector(0)', eval_time: 25h, exp_samples: [{value: 0}]}

  - name: an hourly job dies, and the server restarts
    interval: 30m
    input_series:
      - {series: 'up{job="paxos", instance="n1"}', values: "1x102"}
      - {series: 'paxos_rsm_voters{job="paxos", instance="n1"}', values: "1x102"}
      - {series: 'process_start_time_seconds{job="paxos", instance="n1"}', values: "0x1 3600x100"}
      - {series: 'paxos_rsm_backup_timestamp_seconds{job="paxos", instance="n1"}', values: "1x1 0x43 80000x56"}
      - {series: 'paxos_rsm_backup_due_timestamp_seconds{job="paxos", instance="n1"}', values: "3601x1 0x100"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="PaxosBackupOld", alertstate="firing"}) or vector(0)', eval_time: 2h, exp_samples: [{value: 0}]}
      - {expr: 'count(ALERTS{alertname="PaxosBackupOld", alertstate="firing"}) or vector(0)', eval_time: 3h30m, exp_samples: [{value: 1}]}
      - {expr: 'count(ALERTS{alertname="PaxosBackupOld", alertstate="firing"}) or vector(0)', eval_time: 1d, exp_samples: [{value: 1}]}
      - {expr: 'count(ALERTS{alertname="PaxosBackupOld", alertstate="firing"}) or vector(0)', eval_time: 2d2h, exp_samples: [{value: 0}]}

  - name: the server restarts every day, and no backup follows the first
    interval: 30m
    input_series:
      - {series: 'up{job="paxos", instance="n1"}', values: "1x102"}
      - {series: 'paxos_rsm_voters{job="paxos", instance="n1"}', values: "1x102"}
      - {series: 'process_start_time_seconds{job="paxos", instance="n1"}', values: "0x47 86400x47 172800x6"}
      - {series: 'paxos_rsm_backup_timestamp_seconds{job="paxos", instance="n1"}', values: "1x47 0x54"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="PaxosBackupOld", alertstate="firing"}) or vector(0)', eval_time: 2d, exp_samples: [{value: 0}]}
      - {expr: 'count(ALERTS{alertname="PaxosBackupOld", alertstate="firing"}) or vector(0)', eval_time: 2d2h, exp_samples: [{value: 1}]}
