# Grants the permissions that the plugin's manifest requests. `cost-aware` is the name of its Plugin object.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: plugin-cost-aware
rules:
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: plugin-cost-aware
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: plugin-cost-aware}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: User, name: "system:plugin:cost-aware"}
