objects:
  v1/configmaps:
    - &original {metadata: {namespace: shared, name: proxy}, data: {port: "3128"}}
    - &copy {metadata: {namespace: shop, name: proxy, labels: {copy-of: proxy}}, data: {port: "80"}}
  v1/namespaces:
    - &shop {metadata: {name: shop, labels: {copies: wanted}}}
changes:
  - {title: a new taker, resource: v1/namespaces, add: &lab {metadata: {name: lab, labels: {copies: wanted}}}}
  - {title: the original goes, resource: v1/configmaps, delete: *original}
  - {title: a copy goes, resource: v1/configmaps, delete: *copy}
  - {title: a stranger, resource: v1/configmaps, add: {metadata: {namespace: shop, name: own}}}
requests:
  - title: one copy is old and one is missing
    key: {namespace: shared, name: proxy}
    inputs: {original: [*original], copies: [*copy], takers: [*shop, *lab]}
  - title: a namespace wants no more copies
    key: {name: proxy}
    inputs: {original: [*original], copies: [*copy], takers: []}
  - title: the original is gone
    key: {namespace: shared, name: proxy}
    object: null
    inputs: {original: [], copies: [*copy], takers: [*shop]}
