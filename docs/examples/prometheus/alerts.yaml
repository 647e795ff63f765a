# A starting set of alerts. The job names match prometheus.yaml.
groups:
  - name: orlop-api
    rules:
      - alert: OrlopNoMasterAnswers
        expr: absent(up{job="kube-apiserver"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No master is responding."
          description: "Run `orlop doctor` on a master."
      - alert: OrlopTargetDown
        expr: up{job=~"kube-apiserver|kubelet"} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not responding."
          description: "Check the host, and run `journalctl -u 'orlop-*'` on it."
      - alert: OrlopProcessRestarts
        expr: changes(process_start_time_seconds{job=~"kube-apiserver|kubelet"}[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "Orlop on {{ $labels.instance }} is restarting repeatedly."
          description: "Its log shows why it exits."
      - alert: OrlopFilesRunOut
        expr: process_open_fds / process_max_fds > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is close to its limit of open files."
          description: "Increase LimitNOFILE in its systemd unit."
      - alert: OrlopApiErrors
        expr: sum by (instance) (rate(apiserver_request_total{code=~"5.."}[5m])) / sum by (instance) (rate(apiserver_request_total[5m])) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.instance }} fail."
          description: "Check the store and the admission webhooks."
      - alert: OrlopApiSlow
        expr: histogram_quantile(0.99, sum by (instance, verb, le) (rate(apiserver_request_sli_duration_seconds_bucket{verb!="LIST"}[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.verb }} takes more than a second on {{ $labels.instance }}."
          description: "Check the disk and the CPU load of that master."
      - alert: OrlopApiTurnsRequestsAway
        expr: rate(apiserver_dropped_requests_total[5m]) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting requests because of API Priority and Fairness."
          description: "apiserver_flowcontrol_rejected_requests_total shows which flows are affected."
      - alert: OrlopClientCertificateEnds
        expr: rate(apiserver_client_certificate_expiration_seconds_bucket{le=~"86400(.0)?"}[15m]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A client of {{ $labels.instance }} has a certificate that expires within a day."
          description: "The audit log shows which clients connect."
      - alert: OrlopExtensionServerDown
        expr: max by (name) (aggregator_unavailable_apiservice) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The APIService {{ $labels.name }} is not responding."
          description: "`kubectl describe apiservice` shows the reason."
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
          summary: "The store has frequent leader elections."
          description: "Check the disks of the masters, and the network between them."
      - alert: OrlopStoreDiskSlow
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} takes more than half a second for a write."
          description: "Move the data directory to a dedicated disk."
      - alert: OrlopStoreNearQuota
        expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The store on {{ $labels.instance }} is near its quota."
          description: "apiserver_storage_objects shows the number of objects of each resource."
      - alert: OrlopStoreLacksRoom
        expr: orlop_store_lacks_room == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store on {{ $labels.instance }} is out of space."
          description: "Free disk space, delete objects, or raise --store-quota."
  - name: orlop-decisions
    rules:
      - alert: OrlopNobodyLeads
        expr: max by (name) (leader_election_master_status) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No master holds the Lease {{ $labels.name }}."
          description: "`kubectl get plugins` shows whether plugins are missing."
      - alert: OrlopControllerLags
        expr: min_over_time(workqueue_depth[10m]) > 100 or workqueue_longest_running_processor_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The controller {{ $labels.name }} is falling behind."
          description: "Its warnings are in the log of {{ $labels.instance }}."
      - alert: OrlopPluginFails
        expr: sum by (plugin) (rate(orlop_plugin_failures_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Calls of the plugin {{ $labels.plugin }} fail."
          description: "`orlop plugin status` shows the errors, and `orlop plugin rollback` restores the previous revision."
      - alert: OrlopPodsUnschedulable
        expr: max(orlop_pods_unschedulable) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} pods are unschedulable."
          description: "The dashboard shows the reason for each pod."
  - name: orlop-nodes
    rules:
      - alert: OrlopNodesNotReady
        expr: max(orlop_nodes{ready="false"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes are not ready."
          description: "`kubectl get nodes` shows which."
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
          summary: "{{ $labels.instance }} cannot create pod sandboxes."
          description: "The Events of its pods show the reason."
      - alert: OrlopServiceRulesFail
        expr: rate(kubeproxy_sync_proxy_rules_iptables_restore_failures_total[5m]) + rate(kubeproxy_sync_proxy_rules_nftables_sync_failures_total[5m]) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot program the packet filter rules for Services."
          description: "Its log has the error."
      - alert: OrlopVolumeFillsUp
        expr: kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The PVC {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is nearly full."
          description: "Expand it, or delete data."
