# The inputs of the example plugins.
apiVersion: v1
kind: ConfigMap
metadata: {name: node-prices, namespace: kube-system}
data: {small: "0.1", medium: unknown, large: "0.4"}
---
apiVersion: v1
kind: Namespace
metadata: {name: shared}
---
apiVersion: v1
kind: Namespace
metadata: {name: team, labels: {copies: wanted}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: shared}
data: {colour: green}
---
apiVersion: example.org/v1
kind: Website
metadata: {name: shop}
spec: {page: Welcome, replicas: 0}
---
apiVersion: secrets.example.org/v1
kind: Password
metadata: {name: database}
spec: {length: 48}
