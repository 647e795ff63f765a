nodes:
  - metadata: {name: empty}
  - metadata: {name: full}
  - metadata: {name: mixed}
placed:
  - {metadata: {name: web-1, labels: {app: web}}, spec: {nodeName: full}}
  - {metadata: {name: web-2, labels: {app: web}}, spec: {nodeName: full}}
  - {metadata: {name: web-3, labels: {app: web}}, spec: {nodeName: mixed}}
  - {metadata: {name: web-4, namespace: shop, labels: {app: web}}, spec: {nodeName: mixed}}
  - {metadata: {name: unlabelled}, spec: {nodeName: mixed}}
place: true
pods:
  - metadata: {name: web-5, labels: {app: web}, annotations: {limit: "2"}}
  - metadata: {name: web-6, labels: {app: web}, annotations: {limit: "2"}}
  - metadata: {name: web-7, labels: {app: web}, annotations: {limit: "2"}}
  - metadata: {name: web-8, labels: {app: web}, annotations: {limit: "2"}}
