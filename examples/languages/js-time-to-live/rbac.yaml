# Grants the permissions that the plugin's manifest requests. `js-time-to-live` is the name of its Plugin object.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: plugin-js-time-to-live
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: plugin-js-time-to-live
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: plugin-js-time-to-live}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: User, name: "system:plugin:js-time-to-live"}
