objects:
  - apiVersion: v1
    kind: Namespace
    metadata: {name: staging, annotations: {downscaler/downtime: always, downscaler/downtime-replicas: "1"}}
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: elastic, namespace: staging}
    spec: &spec
      replicas: 3
      selector: {matchLabels: {app: db}}
      template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: db}]}}
      persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}
      volumeClaimTemplates:
        - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
requests:
  - title: a namespace's schedule spares a StatefulSet that would lose its claims
    object:
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: &metadata {name: db, namespace: staging, creationTimestamp: "2025-01-01T00:00:00Z"}
      spec: *spec
  - title: its own schedule spares it too
    object:
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {<<: *metadata, annotations: {downscaler/downtime: always}}
      spec: *spec
  - title: its HPA keeps its minimum
    object:
      apiVersion: autoscaling/v2
      kind: HorizontalPodAutoscaler
      metadata: *metadata
      spec: {minReplicas: 3, maxReplicas: 10, scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: elastic}}
  - title: a StatefulSet that keeps its claims is scaled down
    object:
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: *metadata
      spec: {<<: *spec, persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Delete}}
