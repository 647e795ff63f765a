config: {publicKeys: [key]}
objects:
  - {apiVersion: v1, kind: Namespace, metadata: {name: shop, annotations: {owner: "Zoë 🌍"}}}
images:
  signed: {digest: "sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", verified: true}
  unsigned: {digest: "sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", verified: false}
  missing: {error: manifest unknown}
requests:
  - title: fields are added, replaced and removed
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop, labels: {app: web, example.org/draft: x}}
      spec:
        imagePullSecrets: [{name: own}]
        initContainers: [{name: init, image: signed}]
        containers: [{name: main, image: signed}]
  - title: nothing changes
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: other}
      spec: {containers: [{name: main, image: signed@pinned}]}
  - title: an unsigned image
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: unsigned}]}
  - title: a failed query
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: main, image: missing}]}
  - title: a denial takes precedence over a later error
    operation: CREATE
    resource: pods
    object:
      apiVersion: v1
      kind: Pod
      metadata: {name: web, namespace: shop}
      spec: {containers: [{name: a, image: unsigned}, {name: b, image: missing}]}
