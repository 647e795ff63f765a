config: {limit: 2}
nodes:
  - metadata: {name: a}
placed:
  - {metadata: {name: web-1, namespace: shop, labels: {app: web}}, spec: {nodeName: a}}
  - {metadata: {name: bare-1, namespace: shop}, spec: {nodeName: a}}
  - {metadata: {name: bare-2, namespace: shop}, spec: {nodeName: a}}
  - {metadata: {name: agent-1, namespace: kube-system}, spec: {nodeName: a}}
  - {metadata: {name: agent-2, namespace: kube-system}, spec: {nodeName: a}}
place: true
pods:
  - metadata: {name: second, namespace: shop, labels: {app: web}}
  - metadata: {name: third, namespace: shop, labels: {app: web, version: "2"}}
  - metadata: {name: other-app, namespace: shop, labels: {app.kubernetes.io/name: cart}}
  - metadata: {name: other-namespace, namespace: blog, labels: {app: web}}
  - metadata: {name: third-without-labels, namespace: shop}
  - metadata: {name: exempt, namespace: kube-system}
