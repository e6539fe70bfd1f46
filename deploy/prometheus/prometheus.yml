# Settings of Prometheus for the files that `paxos-rsm setup` writes. If yours has other work, add the rule file and the job to its settings.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
alerting:
  alertmanagers:
    - static_configs: [{targets: ["localhost:9093"]}]
rule_files: [paxos/alerts.yml]
scrape_configs:
  - job_name: paxos-etcd # our alerts expect "paxos" in the name, etcd's dashboard expects "etcd"
    scheme: https
    tls_config: {ca_file: paxos/ca.crt, cert_file: paxos/prometheus.crt, key_file: paxos/prometheus.key}
    file_sd_configs: [{files: [paxos/targets.json]}]
