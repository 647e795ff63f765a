# Allows the plugin to read what it watches and to make the writes in the manifest's `permissions`.
# `{{name}}-controller` is the name of its Plugin object.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: plugin-{{name}}-controller
rules:
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [list, watch, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: plugin-{{name}}-controller
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: plugin-{{name}}-controller}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: User, name: "system:plugin:{{name}}-controller"}
