config: {registries: [example.org, "cache.example.org:5000/team/", docker.io/library]}
requests:
  - title: allowed names
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        containers:
          - {name: host, image: "example.org/web:1"}
          - {name: case, image: "EXAMPLE.org/a/b"}
          - {name: port, image: "cache.example.org:5000/team/web@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"}
          - {name: exact, image: "cache.example.org:5000/team:1"}
          - {name: short, image: "nginx:1"}
          - {name: hub, image: "index.docker.io/nginx"}
  - title: look-alikes
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        containers:
          - {name: longer-host, image: "example.org.evil.test/web"}
          - {name: subdomain, image: "evil.example.org/web"}
          - {name: other-port, image: "example.org:5000/web"}
          - {name: no-port, image: "cache.example.org/team/web"}
          - {name: longer-path, image: "cache.example.org:5000/team-b/web"}
          - {name: parent, image: "cache.example.org:5000/team/../b/web"}
          - {name: in-path, image: "evil.test/example.org/web"}
          - {name: hub-user, image: "evil/nginx"}
          - {name: user-info, image: "example.org/web@evil.test/web"}
          - {name: upper-case, image: "Library/nginx"}
  - title: init containers and image volumes
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        initContainers: [{name: setup, image: "evil.test/web:1"}]
        containers: [{name: main, image: "example.org/web:1"}]
        volumes: [{name: model, image: {reference: "evil.test/web:1"}}, {name: scratch, emptyDir: {}}]
  - title: a new ephemeral container
    operation: UPDATE
    resource: pods
    subresource: ephemeralcontainers
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec:
        containers: [{name: main, image: "evil.test/web:1"}]
        ephemeralContainers: [{name: debug, image: "evil.test/web:1"}]
    oldObject:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: "evil.test/web:1"}]}
  - title: an update that keeps its image
    operation: UPDATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop, labels: {tier: front}}
      spec: {containers: [{name: main, image: "evil.test/web:1"}]}
    oldObject:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: "evil.test/web:1"}]}
  - title: an update that changes its image
    operation: UPDATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: "evil.test/web:1"}]}
    oldObject:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: "example.org/web:1"}]}
  - title: a CronJob
    operation: CREATE
    resource: cronjobs
    object:
      apiVersion: batch/v1
      kind: CronJob
      metadata: {name: web, namespace: shop}
      spec:
        schedule: '@daily'
        jobTemplate: {spec: {template: {spec: {containers: [{name: main, image: "evil.test/web:1"}]}}}}
  - title: kube-system is exempt
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: kube-system}
      spec: {containers: [{name: main, image: "evil.test/web:1"}]}
