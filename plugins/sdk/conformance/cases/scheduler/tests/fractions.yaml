objects:
  v1/configmaps:
    - {metadata: {name: ratings, namespace: kube-system}, data: {a: "0.1", b: "0.9", c: "0.5"}}
nodes:
  - metadata: {name: a, labels: {zone: a}}
  - metadata: {name: b, labels: {zone: b}}
  - metadata: {name: c, labels: {zone: c}}
place: true
pods:
  - metadata: {name: web}
