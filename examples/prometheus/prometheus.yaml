# Put the address of a master for MASTER. `token` and `ca.crt` lie beside this file: see docs/metrics.md.
global:
  scrape_interval: 30s
  evaluation_interval: 30s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: kube-apiserver
    scheme: https
    authorization: &token {credentials_file: token}
    tls_config: &ca {ca_file: ca.crt}
    kubernetes_sd_configs:
      - {role: endpoints, namespaces: {names: [default]}, api_server: "https://MASTER:6443", authorization: *token, tls_config: *ca}
    relabel_configs:
      - {source_labels: [__meta_kubernetes_service_name], regex: kubernetes, action: keep}
  - job_name: kubelet
    scheme: https
    authorization: *token
    tls_config: *ca
    kubernetes_sd_configs: &nodes
      - {role: node, api_server: "https://MASTER:6443", authorization: *token, tls_config: *ca}
  - job_name: cadvisor
    scheme: https
    metrics_path: /metrics/cadvisor
    authorization: *token
    tls_config: *ca
    kubernetes_sd_configs: *nodes
