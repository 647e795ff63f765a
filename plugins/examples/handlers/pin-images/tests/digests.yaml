images:
  "web:1": {digest: "sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"}
  "web:2": {error: connection refused}
requests:
  - title: a tag is pinned
    operation: CREATE
    resource: pods
    object: &pod {apiVersion: v1, kind: Pod, metadata: {name: web, namespace: shop}, spec: {containers: [{name: web, image: "web:1"}]}}
  - title: an existing container is not changed
    operation: UPDATE
    resource: pods
    object: *pod
    oldObject: *pod
  - title: the registry is down
    operation: CREATE
    resource: pods
    object: {apiVersion: v1, kind: Pod, metadata: {name: web, namespace: shop}, spec: {containers: [{name: web, image: "web:2"}]}}
