objects:
  - apiVersion: v1
    kind: Secret
    metadata:
      name: registry
      namespace: kube-system
      annotations:
        reflector.v1.k8s.emberstack.com/reflection-allowed: "true"
        reflector.v1.k8s.emberstack.com/reflection-auto-enabled: "true"
        reflector.v1.k8s.emberstack.com/reflection-allowed-namespaces: shop,team-.*
        reflector.v1.k8s.emberstack.com/reflection-auto-namespaces: blog,team-.*
    type: example.org/login
    data: {password: bmV3}
  - apiVersion: v1
    kind: Secret
    metadata:
      name: mistyped
      namespace: kube-system
      annotations:
        reflector.v1.k8s.emberstack.com/reflection-allowed: "true"
        reflector.v1.k8s.emberstack.com/reflection-auto-enabled: "ture"
    data: {password: bmV3}
  - apiVersion: v1
    kind: Secret
    metadata:
      name: registry
      namespace: team-b
    data: {password: b3du}
requests:
  - title: a listed namespace gets a mirror
    object: {apiVersion: v1, kind: Namespace, metadata: {name: team-a}}
  - title: its own object is not replaced
    object: {apiVersion: v1, kind: Namespace, metadata: {name: team-b}}
  - title: a namespace must be in both lists
    object: {apiVersion: v1, kind: Namespace, metadata: {name: shop}}
  - title: mirrors end with their permission or source, but not with a mistake
    object: {apiVersion: v1, kind: Namespace, metadata: {name: blog}}
    children:
      - apiVersion: v1
        kind: Secret
        metadata:
          name: registry
          namespace: blog
          annotations:
            orlop.dev/copied-from: kube-system
            orlop.dev/prune: "true"
        data: {password: b2xk}
      - apiVersion: v1
        kind: Secret
        metadata:
          name: deleted
          namespace: blog
          annotations:
            orlop.dev/copied-from: kube-system
            orlop.dev/prune: "true"
        data: {password: b2xk}
      - apiVersion: v1
        kind: Secret
        metadata:
          name: mistyped
          namespace: blog
          annotations:
            orlop.dev/copied-from: kube-system
            orlop.dev/prune: "true"
        data: {password: b2xk}
