# Alerts to start with. The names of jobs are those of prometheus.yaml.
groups:
  - name: orlop-api
    rules:
      - alert: OrlopNoMasterAnswers
        expr: absent(up{job="kube-apiserver"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No master answers."
          description: "Run `orlop doctor` on a master."
      - alert: OrlopTargetDown
        expr: up{job=~"kube-apiserver|kubelet"} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          description: "Look at the machine, and at `journalctl -u 'orlop-*'` there."
      - alert: OrlopProcessRestarts
        expr: changes(process_start_time_seconds{job=~"kube-apiserver|kubelet"}[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "Orlop on {{ $labels.instance }} starts again and again."
          description: "Its log says why it ends."
      - alert: OrlopFilesRunOut
        expr: process_open_fds / process_max_fds > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has most of its files open."
          description: "Raise LimitNOFILE of the unit."
      - alert: OrlopApiErrors
        expr: sum by (instance) (rate(apiserver_request_total{code=~"5.."}[5m])) / sum by (instance) (rate(apiserver_request_total[5m])) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.instance }} fail."
          description: "Look at the store and at webhooks."
      - alert: OrlopApiSlow
        expr: histogram_quantile(0.99, sum by (instance, verb, le) (rate(apiserver_request_sli_duration_seconds_bucket{verb!="LIST"}[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.verb }} takes more than a second on {{ $labels.instance }}."
          description: "Look at the disk and the processors of that master."
      - alert: OrlopApiTurnsRequestsAway
        expr: rate(apiserver_dropped_requests_total[5m]) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no seats for requests."
          description: "apiserver_flowcontrol_rejected_requests_total says whose they are."
      - alert: OrlopClientCertificateEnds
        expr: rate(apiserver_client_certificate_expiration_seconds_bucket{le=~"86400(.0)?"}[15m]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A client of {{ $labels.instance }} has a certificate that ends within a day."
          description: "The audit log says who connects."
      - alert: OrlopExtensionServerDown
        expr: max by (name) (aggregator_unavailable_apiservice) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The APIService {{ $labels.name }} does not answer."
          description: "`kubectl describe apiservice` says why."
  - name: orlop-store
    rules:
      - alert: OrlopStoreHasNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store on {{ $labels.instance }} has no leader."
          description: "A majority of the masters must reach each other: `orlop master list`."
      - alert: OrlopStoreChangesLeaders
        expr: increase(etcd_server_leader_changes_seen_total[15m]) > 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The store elects again and again."
          description: "Look at the disks of the masters, and at the network between them."
      - alert: OrlopStoreDiskSlow
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} takes more than half a second for a write."
          description: "Give the data folder a disk of its own."
      - alert: OrlopStoreNearQuota
        expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The store on {{ $labels.instance }} is near its quota."
          description: "apiserver_storage_objects says what fills it."
      - alert: OrlopStoreLacksRoom
        expr: orlop_store_lacks_room == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store on {{ $labels.instance }} has no room."
          description: "Free its disk, delete objects, or raise --store-quota."
  - name: orlop-decisions
    rules:
      - alert: OrlopNobodyLeads
        expr: max by (name) (leader_election_master_status) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No master works as {{ $labels.name }}."
          description: "`kubectl get plugins` says whether plugins are missing."
      - alert: OrlopControllerLags
        expr: min_over_time(workqueue_depth[10m]) > 100 or workqueue_longest_running_processor_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The controller {{ $labels.name }} does not keep up."
          description: "Its warnings are in the log of {{ $labels.instance }}."
      - alert: OrlopPluginFails
        expr: sum by (plugin) (rate(orlop_plugin_failures_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Calls of the plugin {{ $labels.plugin }} fail."
          description: "`orlop plugin status` says how; `orlop plugin rollback` takes a revision back."
      - alert: OrlopPodsUnschedulable
        expr: max(orlop_pods_unschedulable) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} pods have no node."
          description: "The dashboard says why, for each of them."
  - name: orlop-nodes
    rules:
      - alert: OrlopNodesNotReady
        expr: max(orlop_nodes{ready="false"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes are not ready."
          description: "`kubectl get nodes` says which."
      - alert: OrlopContainersRestart
        expr: max(increase(orlop_container_restarts_total[30m])) > 5 + max(orlop_pods{phase="Running"}) / 20
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Containers are restarted often."
          description: "`kubectl get pods -A` shows which."
      - alert: OrlopPodsDoNotStart
        expr: rate(kubelet_started_pods_errors_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot make sandboxes."
          description: "The Events of its pods say why."
      - alert: OrlopServiceRulesFail
        expr: rate(kubeproxy_sync_proxy_rules_iptables_restore_failures_total[5m]) + rate(kubeproxy_sync_proxy_rules_nftables_sync_failures_total[5m]) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write the rules of Services."
          description: "Its log has what the kernel said."
      - alert: OrlopVolumeFillsUp
        expr: kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is nearly full."
          description: "Enlarge it, or delete data."
