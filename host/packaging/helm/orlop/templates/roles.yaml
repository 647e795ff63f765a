{{- $diagnostics := list "orlop-attach-decisions" "orlop-attach-logs" "orlop-attach-recordings" -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: orlop-attach
  {{- include "orlop.metadata" . | nindent 2 }}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, list, watch, create, update, patch, delete]}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [orlop-attach-ca, {{ join ", " $diagnostics }}]
    verbs: [get, list, watch, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: orlop-attach
  {{- include "orlop.metadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: orlop-attach}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace | quote }}, name: orlop}
{{- range $diagnostics }}
---
# An administrator binds this Role to the users of `orlop why`, `orlop plugin logs` or `orlop plugin record`.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ . }}
  {{- include "orlop.metadata" $ | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ . }}], verbs: [get]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [list]}
  - {apiGroups: [""], resources: [pods/proxy], verbs: [get]}
{{- end }}
