config: {namespaces: {shop: retail, lab: missing}}
nodes:
  - metadata: {name: retail, labels: {pool: retail}}
  - metadata: {name: finance, labels: {pool: finance}}
  - metadata: {name: shared}
pods:
  - metadata: {name: listed, namespace: shop}
  - metadata: {name: unlisted, namespace: blog}
  - metadata: {name: empty-pool, namespace: lab}
  - metadata: {name: asks-for-another, namespace: shop, labels: {pool: finance}, annotations: {pool: finance}}
    spec: {nodeSelector: {pool: finance}, tolerations: [{operator: Exists}]}
  - metadata: {name: exempt, namespace: kube-system}
