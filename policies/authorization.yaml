# Who may do what, in the vocabulary of Kubernetes' ABAC.
# An empty field matches nothing but empty, "*" matches everything.
# Members of system:masters may do everything in any case; nodes may do what their agent needs.

# Anybody may ask whether the server is well.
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
# Users may find out what there is, and what they may do.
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
# Service accounts may check tokens' issuer.
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:serviceaccounts, readonly: true, nonResourcePath: "/.well-known/openid-configuration*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {group: system:serviceaccounts, readonly: true, nonResourcePath: "/openid/v1/jwks*"}
---
# The control plane's own parts.
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {user: system:kube-scheduler, apiGroup: "*", resource: "*", namespace: "*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {user: system:kube-controller-manager, apiGroup: "*", resource: "*", namespace: "*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {user: system:kube-proxy, readonly: true, apiGroup: "*", resource: "*", namespace: "*"}
---
apiVersion: abac.authorization.kubernetes.io/v1beta1
kind: Policy
spec: {user: system:kube-proxy, apiGroup: "*", resource: events, namespace: "*"}
