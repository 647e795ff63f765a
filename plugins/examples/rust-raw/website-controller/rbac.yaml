# Grants the permissions that the plugin's manifest requests. `website-controller` is the name of its Plugin object.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: plugin-website-controller
rules:
  - apiGroups: [example.org]
    resources: [websites]
    verbs: [list, watch]
  - apiGroups: [example.org]
    resources: [websites/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [configmaps, services]
    verbs: [list, watch, create, patch]
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [list, watch, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: plugin-website-controller
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: plugin-website-controller}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: User, name: "system:plugin:website-controller"}
