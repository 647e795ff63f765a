objects:
  - {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web, namespace: shop}, spec: {rules: [{host: a.example}]}}
requests:
  - title: quantities, several denials and a warning
    operation: CREATE
    resource: deployments
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: web, namespace: shop}
      spec:
        template:
          spec:
            containers:
              - {name: equal, resources: {limits: {memory: 1024Mi}}}
              - {name: decimal, resources: {limits: {memory: 1074M}}}
              - {name: exponent, resources: {limits: {memory: "2e9"}}}
              - {name: unlimited}
  - title: another kind with the same handler
    operation: CREATE
    resource: cronjobs
    object:
      apiVersion: batch/v1
      kind: CronJob
      metadata: {name: web, namespace: shop}
      spec: {jobTemplate: {spec: {template: {spec: {containers: [{name: job}]}}}}}
  - title: a host of another Ingress
    operation: CREATE
    resource: ingresses
    object:
      apiVersion: networking.k8s.io/v1
      kind: Ingress
      metadata: {name: web, namespace: other}
      spec: {rules: [{host: b.example}, {host: a.example}]}
  - title: its own host
    operation: CREATE
    resource: ingresses
    object:
      apiVersion: networking.k8s.io/v1
      kind: Ingress
      metadata: {name: web, namespace: shop}
      spec: {rules: [{host: a.example}]}
  - title: the old object and the user
    operation: UPDATE
    resource: configmaps
    user: {username: zoë}
    oldObject: {apiVersion: v1, kind: ConfigMap, metadata: {name: web, namespace: shop, annotations: {owner: a}}}
    object: {apiVersion: v1, kind: ConfigMap, metadata: {name: web, namespace: shop, annotations: {owner: b}}}
  - title: the user's groups
    operation: UPDATE
    resource: configmaps
    user: {username: zoë, groups: [admins]}
    oldObject: {apiVersion: v1, kind: ConfigMap, metadata: {name: web, namespace: shop, annotations: {owner: a}}}
    object: {apiVersion: v1, kind: ConfigMap, metadata: {name: web, namespace: shop, annotations: {owner: b}}}
  - title: the same owner
    operation: UPDATE
    resource: configmaps
    user: {username: zoë}
    oldObject: {apiVersion: v1, kind: ConfigMap, metadata: {name: web, namespace: shop, annotations: {owner: a}}}
    object: {apiVersion: v1, kind: ConfigMap, metadata: {name: web, namespace: shop, annotations: {owner: a}}}
  - title: a refused deletion
    operation: DELETE
    resource: configmaps
    oldObject: {apiVersion: v1, kind: ConfigMap, metadata: {name: web, namespace: shop, annotations: {owner: a}}}
    https: [{url: /deletions/web, json: {approved: false}}]
  - title: the endpoint returns an error
    operation: DELETE
    resource: configmaps
    oldObject: {apiVersion: v1, kind: ConfigMap, metadata: {name: web, namespace: shop, annotations: {owner: a}}}
    https: [{url: /deletions/web, status: 500}]
  - title: a dry run
    operation: DELETE
    resource: configmaps
    oldObject: {apiVersion: v1, kind: ConfigMap, metadata: {name: web, namespace: shop, annotations: {owner: a}}}
    dryRun: true
  - title: a subresource
    operation: UPDATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main}], ephemeralContainers: [{name: debug}]}
    subresource: ephemeralcontainers
    oldObject: {apiVersion: v1, kind: Pod, metadata: {name: web, namespace: shop}}
