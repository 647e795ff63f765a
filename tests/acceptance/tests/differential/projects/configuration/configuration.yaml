apiVersion: v1
kind: ConfigMap
metadata:
  name: settings
  labels: {differential.orlop.dev/sequences: "", tier: any}
  annotations: {note: any}
data: {a: any, b: any, c: "<a & b>"}
binaryData: {d: AAEC}
---
apiVersion: v1
kind: Secret
metadata: {name: login, labels: {differential.orlop.dev/sequences: ""}}
type: kubernetes.io/basic-auth
data: {username: YWRtaW4=}
stringData: {password: any}
---
apiVersion: v1
kind: Secret
metadata: {name: registry}
type: kubernetes.io/dockerconfigjson
immutable: true
stringData: {.dockerconfigjson: "{}"}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader, labels: {differential.orlop.dev/sequences: ""}}
rules: [{apiGroups: [""], resources: [configmaps], resourceNames: [any], verbs: [get, list]}]
---
# The subject has no namespace, so that the manifest fits any.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
subjects: [{kind: ServiceAccount, name: app}, {kind: Group, name: readers}]
---
# Charts often give a namespace to cluster-scoped objects.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "example:metrics", namespace: configuration}
rules: [{nonResourceURLs: [/metrics], verbs: [get]}]
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: fast}
provisioner: csi.example.com
parameters: {type: ssd}
reclaimPolicy: Retain
volumeBindingMode: WaitForFirstConsumer
allowedTopologies: [{matchLabelExpressions: [{key: zone, values: [a]}]}]
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: csi.example.com}
spec: {attachRequired: false, fsGroupPolicy: File, volumeLifecycleModes: [Persistent, Ephemeral]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: fast, accessModes: [ReadWriteOnce], volumeMode: Filesystem, resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: shared}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteMany]
  storageClassName: shared
  csi: {driver: csi.example.com, volumeHandle: shared}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: low}
value: -10
preemptionPolicy: Never
---
apiVersion: v1
kind: LimitRange
metadata: {name: defaults}
spec: {limits: [{type: Container, max: {cpu: 2}, defaultRequest: {memory: 64Mi}}]}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: pods}
spec: {hard: {pods: 10}, scopes: [NotTerminating]}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: leader}
spec: {holderIdentity: a, leaseDurationSeconds: 15}
---
apiVersion: v1
kind: Event
metadata: {name: started}
involvedObject: {kind: Pod, namespace: configuration, name: app}
reason: Started
type: Normal
count: 1
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: injector}
webhooks:
  - name: inject.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    timeoutSeconds: 5
    clientConfig: {service: {namespace: configuration, name: injector, path: /inject}, caBundle: ""}
    rules: [{operations: [CREATE], apiGroups: [unused.example], apiVersions: [v1], resources: [things], scope: "*"}]
