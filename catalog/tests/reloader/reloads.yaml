objects:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: shop, uid: "1"}, data: {level: debug}}
  - {apiVersion: v1, kind: Secret, metadata: {name: login, namespace: shop, uid: "2"}, data: {password: a2VwdA==}}
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: matched, namespace: shop, uid: "3", annotations: {reloader.stakater.com/match: "true"}}}
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: ignored, namespace: shop, uid: "4", annotations: {reloader.stakater.com/ignore: "true"}}}
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: mistyped, namespace: shop, uid: "5", annotations: {reloader.stakater.com/ignore: "yes"}}}
requests:
  - title: the first run records digests without a restart
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: web, namespace: shop, annotations: {reloader.stakater.com/auto: "true"}}
      spec: &spec
        selector: &selector {matchLabels: {app: web}}
        template:
          metadata: {labels: {app: web}}
          spec: &pod
            containers:
              - name: web
                image: web
                env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}]
                envFrom: [{configMapRef: {name: settings}}]
            volumes:
              - {name: all, projected: {sources: [{configMap: {name: matched}}, {configMap: {name: ignored}}]}}
  - title: a workload without annotations is left alone
    object: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: shop}, spec: *spec}
  - title: nothing has changed
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: web
        namespace: shop
        annotations:
          secret.reloader.stakater.com/auto: "true"
          orlop.dev/config-digests: Secret/login=c51eb5b511be559c
      spec: *spec
  - title: everything but the ignored ConfigMap restarts it
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: web
        namespace: shop
        annotations:
          reloader.stakater.com/auto: "true"
          orlop.dev/config-digests: ConfigMap/ignored=old,ConfigMap/matched=old,ConfigMap/settings=old,Secret/login=old
      spec: *spec
  - title: only Secrets restart it
    object:
      apiVersion: apps/v1
      kind: DaemonSet
      metadata:
        name: web
        namespace: shop
        annotations:
          secret.reloader.stakater.com/auto: "true"
          orlop.dev/config-digests: ConfigMap/ignored=old,ConfigMap/matched=old,ConfigMap/settings=old,Secret/login=old
      spec: *spec
  - title: only a match restarts it
    object:
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: web
        namespace: shop
        annotations:
          reloader.stakater.com/search: "true"
          orlop.dev/config-digests: ConfigMap/ignored=old,ConfigMap/matched=old,ConfigMap/settings=old,Secret/login=old
      spec: *spec
  - title: excluded names do not restart it
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: web
        namespace: shop
        annotations:
          reloader.stakater.com/auto: "true"
          configmaps.exclude.reloader.stakater.com/reload: matched, settings
          orlop.dev/config-digests: ConfigMap/settings=old
      spec: *spec
  - title: auto=false overrides a name
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: web
        namespace: shop
        annotations:
          reloader.stakater.com/auto: "false"
          secret.reloader.stakater.com/reload: login
          orlop.dev/config-digests: ConfigMap/ignored=old,ConfigMap/matched=old,ConfigMap/settings=old,Secret/login=old
      spec: *spec
  - title: a deleted ConfigMap keeps its digest
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: web
        namespace: shop
        annotations:
          configmap.reloader.stakater.com/reload: deleted
          orlop.dev/config-digests: ConfigMap/deleted=old
      spec: *spec
  - title: a mistake on a ConfigMap prevents its restarts
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: web
        namespace: shop
        annotations:
          configmap.reloader.stakater.com/reload: mistyped
          orlop.dev/config-digests: ConfigMap/mistyped=old
      spec: *spec
  - title: an unsupported annotation prevents a restart
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: web
        namespace: shop
        annotations:
          reloader.stakater.com/auto: "true"
          deployment.reloader.stakater.com/pause-period: 5m
          orlop.dev/config-digests: ConfigMap/ignored=old,ConfigMap/matched=old,ConfigMap/settings=old,Secret/login=old
      spec: *spec
  - title: a name in another namespace is invalid
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: web
        namespace: shop
        annotations:
          secret.reloader.stakater.com/reload: kube-system/login
      spec: *spec
  - title: the annotation can be on the pod template
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: web, namespace: shop, annotations: {orlop.dev/config-digests: Secret/login=old}}
      spec:
        selector: *selector
        template: {metadata: {labels: {app: web}, annotations: {secret.reloader.stakater.com/reload: login}}, spec: *pod}
  - title: a Job is not supported
    object: {apiVersion: batch/v1, kind: Job, metadata: {name: once, namespace: shop, annotations: {reloader.stakater.com/auto: "true"}}}
