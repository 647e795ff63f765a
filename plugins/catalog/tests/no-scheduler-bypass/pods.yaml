requests:
  - title: a node selector
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        nodeSelector: {kubernetes.io/hostname: a}
        containers: [{name: main, image: web}]
  - title: a node name
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        nodeName: a
        containers: [{name: main, image: web}]
  - title: another scheduler
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        schedulerName: other
        containers: [{name: main, image: web}]
  - title: a node's mirror pod
    operation: CREATE
    resource: pods
    user: {username: "system:node:a", groups: ["system:nodes"]}
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        nodeName: a
        containers: [{name: main, image: web}]
  - title: kube-system is exempt
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: kube-system}
      spec:
        nodeName: a
        containers: [{name: main, image: web}]
