# List the addresses of all masters for MASTER, and those of all nodes for NODE.
# `token` and `ca.crt` must be next to this file: see docs/operating/metrics.md.
global:
  scrape_interval: 30s
  evaluation_interval: 30s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: kube-apiserver
    scheme: https
    authorization: &token {credentials_file: token}
    tls_config: &ca {ca_file: ca.crt}
    static_configs: [{targets: ["MASTER:6443"]}]
  - job_name: kubelet
    scheme: https
    authorization: *token
    tls_config: *ca
    static_configs: &nodes [{targets: ["NODE:10250"]}]
  - job_name: cadvisor
    scheme: https
    metrics_path: /metrics/cadvisor
    authorization: *token
    tls_config: *ca
    static_configs: *nodes
