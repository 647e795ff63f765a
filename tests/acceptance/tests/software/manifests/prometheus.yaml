apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
  - {apiGroups: [""], resources: [nodes, nodes/metrics, nodes/proxy, services, endpoints, pods], verbs: [get, list, watch]}
  - {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: default, namespace: prometheus}]
---
apiVersion: v1
kind: Service
metadata: {name: prometheus}
spec: {selector: {app: prometheus}, ports: [{port: 80, targetPort: 9090}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: config}
data:
  prometheus.yml: |
    global: {scrape_interval: 10s}
    scrape_configs:
      - job_name: apiserver
        kubernetes_sd_configs: [{role: endpoints}]
        scheme: https
        tls_config: &tls {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
        authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
        relabel_configs:
          - source_labels: [__meta_kubernetes_namespace, __meta_kubernetes_service_name, __meta_kubernetes_endpoint_port_name]
            regex: default;kubernetes;https
            action: keep
      # Directly.
      - job_name: kubelet
        kubernetes_sd_configs: [{role: node}]
        scheme: https
        tls_config: *tls
        authorization: *token
        relabel_configs:
          - {source_labels: [__meta_kubernetes_node_name], target_label: node}
          - source_labels: [__meta_kubernetes_node_labelpresent_node_role_kubernetes_io_control_plane]
            regex: "true"
            target_label: role
            replacement: control-plane
      # Through the API server.
      - job_name: cadvisor
        kubernetes_sd_configs: [{role: node}]
        scheme: https
        tls_config: *tls
        authorization: *token
        relabel_configs:
          - {target_label: __address__, replacement: "kubernetes.default.svc:443"}
          - source_labels: [__meta_kubernetes_node_name]
            target_label: __metrics_path__
            replacement: /api/v1/nodes/$1/proxy/metrics/cadvisor
      - job_name: pods
        kubernetes_sd_configs: [{role: pod, selectors: [{role: pod, label: app=prometheus}]}]
        relabel_configs: [{action: labelmap, regex: __meta_kubernetes_pod_label_(.+)}]
---
apiVersion: v1
kind: Pod
metadata: {name: prometheus, labels: {app: prometheus}}
spec:
  securityContext: {runAsUser: 65534, fsGroup: 65534}
  containers:
    - name: prometheus
      image: example.test/prometheus:1
      command: [prometheus, --config.file=/config/prometheus.yml, --storage.tsdb.path=/data]
      ports: [{containerPort: 9090}]
      volumeMounts: [{name: config, mountPath: /config}, {name: data, mountPath: /data}]
  volumes: [{name: config, configMap: {name: config}}, {name: data, emptyDir: {}}]
