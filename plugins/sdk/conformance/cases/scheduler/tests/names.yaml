# The name is not declared. The last two pods differ in nothing else.
nodes:
  - metadata: {name: a}
  - metadata: {name: b}
pods:
  - {metadata: {name: a, namespace: shop, annotations: {pinned: "true"}}, spec: {hostname: b}}
  - metadata: {name: a, annotations: {pinned: "true"}}
  - metadata: {name: b, annotations: {pinned: "true"}}
