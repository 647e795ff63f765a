objects:
  - &planted
    apiVersion: v1
    kind: ConfigMap
    metadata:
      name: planted
      namespace: shop
      annotations:
        reflector.v1.k8s.emberstack.com/reflection-allowed: "true"
        reflector.v1.k8s.emberstack.com/reflection-auto-enabled: "true"
    data: {level: debug}
requests:
  - title: a tenant's source creates nothing in another namespace
    object: {apiVersion: v1, kind: Namespace, metadata: {name: blog}}
  - title: the tenant is told why
    object: *planted
  - title: a mirror from a formerly configured namespace stays as it is
    object: {apiVersion: v1, kind: Namespace, metadata: {name: blog}}
    children:
      - apiVersion: v1
        kind: ConfigMap
        metadata: {name: planted, namespace: blog, annotations: {orlop.dev/copied-from: shop, orlop.dev/prune: "true"}}
        data: {level: info}
  - title: it ends with its source
    object: {apiVersion: v1, kind: Namespace, metadata: {name: blog}}
    children:
      - apiVersion: v1
        kind: ConfigMap
        metadata: {name: deleted, namespace: blog, annotations: {orlop.dev/copied-from: shop, orlop.dev/prune: "true"}}
        data: {level: info}
