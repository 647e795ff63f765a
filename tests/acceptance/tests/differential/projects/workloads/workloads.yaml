# Strings that start with "any" get other values in the update sequences.
apiVersion: v1
kind: ServiceAccount
metadata: {name: app}
automountServiceAccountToken: false
imagePullSecrets: [{name: registry}]
secrets: [{name: app}]
---
# Most fields of a pod.
apiVersion: v1
kind: PodTemplate
metadata: {name: full}
template:
  metadata:
    labels: {app: full}
    annotations: {container.apparmor.security.beta.kubernetes.io/app: runtime/default}
  spec:
    serviceAccountName: app
    priorityClassName: system-node-critical
    schedulerName: default-scheduler
    terminationGracePeriodSeconds: 20
    hostname: full
    subdomain: app
    dnsPolicy: None
    dnsConfig: {nameservers: [192.0.2.53], searches: [example.com], options: [{name: ndots, value: "2"}]}
    hostAliases: [{ip: 192.0.2.1, hostnames: [gateway]}]
    imagePullSecrets: [{name: registry}]
    nodeSelector: {beta.kubernetes.io/os: linux}
    os: {name: linux}
    readinessGates: [{conditionType: example.com/ready}]
    tolerations:
      - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      - {key: dedicated, operator: Equal, value: app}
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms: [{matchExpressions: [{key: node-role.kubernetes.io/master, operator: DoesNotExist}]}]
        preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 1, preference: {matchExpressions: [{key: disk, operator: In, values: [ssd]}]}}
      podAntiAffinity:
        preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm: {topologyKey: kubernetes.io/hostname, namespaces: [default], labelSelector: {matchLabels: {app: full}}}
    topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {}}
    securityContext:
      runAsNonRoot: true
      fsGroup: 1000
      fsGroupChangePolicy: OnRootMismatch
      supplementalGroups: [5]
      seccompProfile: {type: RuntimeDefault}
      sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}]
    initContainers:
      - name: sidecar
        image: "sidecar:latest@sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
        restartPolicy: Always
        startupProbe: {grpc: {port: 9090}}
    containers:
      - name: app
        image: registry.example/app
        command: [sh, -c, "a && b > c"]
        workingDir: /srv
        terminationMessagePolicy: FallbackToLogsOnError
        restartPolicy: Never
        restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]
        ports: [{name: http, containerPort: 80, protocol: TCP}, {containerPort: 53, hostPort: 53, hostIP: 192.0.2.2}]
        env:
          - {name: PLAIN, value: x}
          - {name: POD, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}}
          - {name: CPUS, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1m}}}
          - {name: SECRET, valueFrom: {secretKeyRef: {name: app, key: password, optional: true}}}
          - {name: FILE, valueFrom: {fileKeyRef: {volumeName: scratch, path: env, key: KEY}}}
        envFrom: [{prefix: APP_, configMapRef: {name: app}}]
        resources: {limits: {cpu: 0.5, memory: 1024Mi, example.com/gpu: 1}, requests: {cpu: 100m}}
        resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
        livenessProbe: {httpGet: {port: http, path: /healthz, httpHeaders: [{name: Host, value: app}]}, periodSeconds: 5}
        readinessProbe: {tcpSocket: {port: 80}, successThreshold: 2}
        lifecycle: {postStart: {exec: {command: ["true"]}}, preStop: {sleep: {seconds: 5}}}
        securityContext: {allowPrivilegeEscalation: false, runAsUser: 1000, capabilities: {drop: [ALL]}}
        volumeMounts:
          - {name: scratch, mountPath: /tmp, subPath: app, mountPropagation: HostToContainer}
          - {name: host, mountPath: /host, readOnly: true, recursiveReadOnly: IfPossible}
    volumes:
      - {name: scratch, emptyDir: {medium: Memory, sizeLimit: 1Gi}}
      - {name: host, hostPath: {path: /var/log, type: Directory}}
      - {name: config, configMap: {name: app, defaultMode: 256, items: [{key: a, path: a, mode: 256}]}}
      - {name: secret, secret: {secretName: app}}
      - {name: claim, persistentVolumeClaim: {claimName: data}}
      - {name: csi, csi: {driver: csi.example.com, nodePublishSecretRef: {name: app}}}
      - {name: nfs, nfs: {server: nfs.example, path: /export}}
      - name: projected
        projected:
          sources:
            - serviceAccountToken: {path: token, expirationSeconds: 3600}
            - downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  labels: {differential.orlop.dev/sequences: "", tier: any}
  annotations: {note: any}
spec:
  replicas: 1
  minReadySeconds: 1
  progressDeadlineSeconds: 300
  revisionHistoryLimit: 2
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 10%}}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web, version: any}, creationTimestamp: null}
    spec:
      securityContext: {fsGroup: 1}
      containers:
        - name: web
          image: any
          args: [any, "a && b"]
          env: [{name: A, value: any}, {name: B, value: any}]
          ports: [{containerPort: 80}, {containerPort: 443}]
          resources: {limits: {memory: 1Gi}}
        - {name: proxy, image: any, resources: {}}
---
# A node exporter, a CNI agent, or the speaker of a load balancer.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 1, maxSurge: 0}}
  selector: {matchExpressions: [{key: app, operator: In, values: [agent]}]}
  template:
    metadata: {labels: {app: agent}}
    spec:
      hostNetwork: true
      containers: [{name: agent, image: "agent:1", ports: [{name: metrics, containerPort: 9100}]}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, labels: {differential.orlop.dev/sequences: ""}}
spec:
  replicas: 1
  serviceName: db
  revisionHistoryLimit: 2
  podManagementPolicy: Parallel
  ordinals: {start: 1}
  updateStrategy: {type: RollingUpdate}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: db, image: any, volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], storageClassName: none, resources: {requests: {storage: 1Gi}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec:
  suspend: true
  completionMode: Indexed
  completions: 2
  parallelism: 2
  backoffLimit: 1
  activeDeadlineSeconds: 3600
  ttlSecondsAfterFinished: 60
  podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [3]}}]}
  template:
    spec: {restartPolicy: Never, containers: [{name: migrate, image: "migrate:1"}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: "0 0 29 2 *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 60
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      template:
        spec: {restartPolicy: OnFailure, containers: [{name: report, image: "report:1"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: probe}
spec:
  hostNetwork: true
  terminationGracePeriodSeconds: 5
  containers: [{name: probe, image: "probe:1", ports: [{containerPort: 8080}], resources: {limits: {cpu: 1}}}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 50%, unhealthyPodEvictionPolicy: AlwaysAllow, selector: {matchLabels: {app: web}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: absent}
  minReplicas: 1
  maxReplicas: 3
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}}]
  behavior: {scaleDown: {stabilizationWindowSeconds: 60, policies: [{type: Pods, value: 1, periodSeconds: 60}]}}
