# The default arguments.
nodes:
  - metadata: {name: a}
  - metadata: {name: b}
placed:
  - metadata: {name: web, ownerReferences: [{kind: ReplicaSet, controller: true}]}
    spec: {nodeName: a, volumes: [{name: v, configMap: {name: c}}]}
  - metadata: {name: database, ownerReferences: [{kind: StatefulSet, controller: true}]}
    spec: {nodeName: a}
  - metadata: {name: batch, ownerReferences: [{kind: Job, controller: true}]}
    spec: {nodeName: a}
  - metadata: {name: dns, namespace: kube-system, ownerReferences: [{kind: ReplicaSet, controller: true}]}
    spec: {nodeName: a}
  - metadata: {name: critical, ownerReferences: [{kind: ReplicaSet, controller: true}]}
    spec: {nodeName: a, priority: 2000000000}
  - metadata: {name: cache, ownerReferences: [{kind: ReplicaSet, controller: true}]}
    spec: {nodeName: a, volumes: [{name: v, emptyDir: {}}]}
moves:
  - {pod: web, to: b, sourceScore: 400, targetScore: 420}
  - {pod: web, to: b, sourceScore: 400, targetScore: 419}
  - {pod: web, to: b, targetScore: 5, rejectedBy: [PodTopologySpread]}
  - {pod: web, to: b, targetScore: 450, rejectedBy: [NodeAffinity, PodTopologySpread]}
  - {pod: database, to: b, sourceScore: 400, targetScore: 450}
  - {pod: batch, to: b, sourceScore: 400, targetScore: 450}
  - {pod: kube-system/dns, to: b, sourceScore: 400, targetScore: 450}
  - {pod: critical, to: b, sourceScore: 400, targetScore: 450}
  - {pod: cache, to: b, sourceScore: 400, targetScore: 450}
