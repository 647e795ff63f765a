requests:
  - title: a namespace with the label
    object: {apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {"{{name}}": open}}}
  - title: a namespace without the label
    object: {apiVersion: v1, kind: Namespace, metadata: {name: shop}}
