# Permissions in the style of Kubernetes' ABAC, in addition to RBAC.
# An empty field matches only an empty value, and "*" matches everything.
# Members of system:masters always have all permissions, and nodes have those that their agent needs.

# Anyone can check the server's health.
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:unauthenticated, readonly: true, nonResourcePath: "/healthz*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:unauthenticated, readonly: true, nonResourcePath: "/livez*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:unauthenticated, readonly: true, nonResourcePath: "/readyz*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:unauthenticated, readonly: true, nonResourcePath: "/version*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:authenticated, readonly: true, nonResourcePath: "/healthz*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:authenticated, readonly: true, nonResourcePath: "/livez*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:authenticated, readonly: true, nonResourcePath: "/readyz*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:authenticated, readonly: true, nonResourcePath: "/version*"}
---
# Users can read discovery information, and check their own permissions.
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:authenticated, readonly: true, nonResourcePath: "/api*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:authenticated, readonly: true, nonResourcePath: "/openapi*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:authenticated, apiGroup: authorization.k8s.io, resource: selfsubjectaccessreviews, namespace: "*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:authenticated, apiGroup: authorization.k8s.io, resource: selfsubjectrulesreviews, namespace: "*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:authenticated, apiGroup: authentication.k8s.io, resource: selfsubjectreviews, namespace: "*"}
---
# ServiceAccounts can read the token issuer's discovery documents.
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:serviceaccounts, readonly: true, nonResourcePath: "/.well-known/openid-configuration*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:serviceaccounts, readonly: true, nonResourcePath: "/openid/v1/jwks*"}
