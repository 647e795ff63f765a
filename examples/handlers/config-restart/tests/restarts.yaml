objects:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: shop, uid: "1"}, data: {level: debug}}
  - {apiVersion: v1, kind: Secret, metadata: {name: login, namespace: shop, uid: "2"}, data: {password: a2VwdA==}}
requests:
  - title: a new reference is recorded without a restart
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: web
        namespace: shop
        labels: {example.org/restart: "true"}
        annotations: {example.org/config-digests: '{}'}
      spec:
        template:
          spec:
            containers: [{name: web, image: web, env: [{name: A, valueFrom: {secretKeyRef: {name: login, key: password}}}]}]
  - title: nothing has changed
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: web
        namespace: shop
        labels: {example.org/restart: "true"}
        annotations: {example.org/config-digests: '{"ConfigMap/settings":"928fa0f61b73d6df"}'}
      spec:
        template:
          spec:
            containers: [{name: web, image: web, envFrom: [{configMapRef: {name: settings}}]}]
  - title: a mounted Secret has changed
    object:
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: web
        namespace: shop
        labels: {example.org/restart: "true"}
        annotations: {example.org/config-digests: '{"Secret/login":"old"}'}
      spec:
        template:
          spec:
            containers: [{name: web, image: web}]
            volumes: [{name: login, secret: {secretName: login}}]
  - title: a projected ConfigMap has changed
    object:
      apiVersion: apps/v1
      kind: DaemonSet
      metadata:
        name: web
        namespace: shop
        labels: {example.org/restart: "true"}
        annotations: {example.org/config-digests: '{"ConfigMap/settings":"old"}'}
      spec:
        template:
          spec:
            containers: [{name: web, image: web}]
            volumes: [{name: all, projected: {sources: [{configMap: {name: settings}}]}}]
  - title: a deleted ConfigMap restarts nothing
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: web
        namespace: shop
        labels: {example.org/restart: "true"}
        annotations: {example.org/config-digests: '{"ConfigMap/deleted":"old"}'}
      spec:
        template:
          spec:
            containers: [{name: web, image: web, envFrom: [{configMapRef: {name: deleted}}]}]
