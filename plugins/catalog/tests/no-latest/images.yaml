requests:
  - title: versions
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        containers:
          - {name: tag, image: "web:1"}
          - {name: port, image: "example.org:5000/web:1"}
          - {name: digest, image: "web@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"}
          - {name: pinned-latest, image: "web:latest@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"}
          - {name: similar, image: "latest/web:latest-1"}
  - title: no versions
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        containers:
          - {name: latest, image: "web:latest"}
          - {name: no-tag, image: "web"}
          - {name: port, image: "example.org:5000/web"}
  - title: init containers and image volumes
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        initContainers: [{name: setup, image: "web:latest"}]
        containers: [{name: main, image: "web:1"}]
        volumes: [{name: model, image: {reference: "web:latest"}}, {name: scratch, emptyDir: {}}]
  - title: a new ephemeral container
    operation: UPDATE
    resource: pods
    subresource: ephemeralcontainers
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        containers: [{name: main, image: "web:latest"}]
        ephemeralContainers: [{name: debug, image: "web:latest"}]
    oldObject:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: "web:latest"}]}
  - title: an update that keeps its image
    operation: UPDATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop, labels: {tier: front}}
      spec: {containers: [{name: main, image: "web:latest"}]}
    oldObject:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: "web:latest"}]}
  - title: an update that changes its image
    operation: UPDATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: "web:latest"}]}
    oldObject:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: "web:1"}]}
  - title: a CronJob
    operation: CREATE
    resource: cronjobs
    object:
      apiVersion: batch/v1
      kind: CronJob
      metadata: {name: web, namespace: shop}
      spec:
        schedule: '@daily'
        jobTemplate: {spec: {template: {spec: {containers: [{name: main, image: "web:latest"}]}}}}
  - title: kube-system is exempt
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: kube-system}
      spec: {containers: [{name: main, image: "web:latest"}]}
