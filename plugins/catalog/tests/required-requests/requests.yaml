requests:
  - title: requests
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: web, resources: {requests: {cpu: 100m, memory: 1Gi}}}]}
  - title: limits imply requests
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: web, resources: {limits: {cpu: 1, memory: 1Gi}}}]}
  - title: requests of the whole pod
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        resources: {requests: {cpu: 100m, memory: 1Gi}}
        containers: [{name: main, image: web}]
  - title: an init container without requests, and a request of zero
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        initContainers: [{name: setup, image: web}]
        containers: [{name: main, image: web, resources: {requests: {cpu: 0, memory: 1Gi}}}]
  - title: a resize to zero
    operation: UPDATE
    resource: pods
    subresource: resize
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: web, resources: {requests: {cpu: 0, memory: 1Gi}}}]}
    oldObject:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: web, resources: {requests: {cpu: 100m, memory: 1Gi}}}]}
  - title: a resize of an older pod
    operation: UPDATE
    resource: pods
    subresource: resize
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: web, resources: {requests: {cpu: 2}}}]}
    oldObject:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: web, resources: {requests: {cpu: 1}}}]}
  - title: an update of an older pod
    operation: UPDATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: "web:2"}]}
    oldObject:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: "web:1"}]}
  - title: kube-system is exempt
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: kube-system}
      spec: {containers: [{name: main, image: "web"}]}
