config: {labels: [team, tier]}
requests:
  - title: all labels
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop, labels: {team: sales, tier: front}}
      spec: {containers: [{name: main, image: "web"}]}
  - title: an empty and a missing label
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop, labels: {team: ""}}
      spec: {containers: [{name: main, image: "web"}]}
  - title: a Deployment that does not label its pods
    operation: CREATE
    resource: deployments
    object:
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: web, namespace: shop, labels: {team: sales, tier: front}}
      spec:
        template: {metadata: {labels: {tier: front}}, spec: {containers: [{name: main, image: "web"}]}}
  - title: a CronJob that labels its pods
    operation: CREATE
    resource: cronjobs
    object:
      apiVersion: batch/v1
      kind: CronJob
      metadata: {name: web, namespace: shop}
      spec:
        schedule: '@daily'
        jobTemplate:
          spec: {template: {metadata: {labels: {team: sales, tier: back}}, spec: {containers: [{name: main, image: "web"}]}}}
  - title: an update of an older pod
    operation: UPDATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop, labels: {tier: front}}
      spec: {containers: [{name: main, image: "web"}]}
    oldObject:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: "web"}]}
  - title: an update that removes a label
    operation: UPDATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: "web"}]}
    oldObject:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop, labels: {tier: front}}
      spec: {containers: [{name: main, image: "web"}]}
  - title: kube-system is exempt
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: kube-system}
      spec: {containers: [{name: main, image: "web"}]}
