config: {limit: 1, labels: []}
nodes:
  - metadata: {name: a}
  - metadata: {name: b}
placed:
  - {metadata: {name: web, namespace: shop, labels: {app: web}}, spec: {nodeName: a}}
pods:
  - metadata: {name: relabelled, namespace: shop, labels: {app: other}}
