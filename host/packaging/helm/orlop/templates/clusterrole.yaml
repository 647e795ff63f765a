# The same permissions as `orlop attach permissions` prints.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: orlop-attach
  labels: {{- include "orlop.labels" . | nindent 4 }}
rules:
  # The installation's own objects
  - {apiGroups: [""], resources: [namespaces], resourceNames: [{{ .Release.Namespace | quote }}], verbs: [get]}
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - plugins.orlop.dev
      - pluginrevisions.orlop.dev
      - pluginchunks.orlop.dev
      - pluginpolicies.orlop.dev
      - policyexceptions.orlop.dev
      - schedulerprofiles.orlop.dev
    verbs: [create, patch]
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
    resourceNames: [orlop-attach]
    verbs: [get, create, patch]
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
    resourceNames: [orlop-attach]
    verbs: [get, list, watch, patch]

  # Loading plugins
  - {apiGroups: [orlop.dev], resources: [plugins, pluginrevisions], verbs: [get, list, watch, create, delete]}
  - {apiGroups: [orlop.dev], resources: [plugins, plugins/status, pluginrevisions/status], verbs: [patch]}
  - {apiGroups: [orlop.dev], resources: [plugins/finalizers, pluginpolicies/status], verbs: [update]}
  - {apiGroups: [orlop.dev], resources: [pluginchunks], verbs: [get, list, create, patch, delete]}
  - {apiGroups: [orlop.dev], resources: [pluginpolicies, policyexceptions], verbs: [list, watch]}
  - {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [get, list, watch]}
  - {apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create]}
  - {apiGroups: [""], resources: [events], verbs: [create, patch]}

  # Checking that a Plugin gives its author no further permissions
  - {apiGroups: [admissionregistration.k8s.io], resources: [mutatingwebhookconfigurations], verbs: [get]}
  - {apiGroups: [rbac.authorization.k8s.io], resources: [clusterrolebindings, rolebindings], verbs: [list]}
  - {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles, roles], verbs: [get]}
  {{- if .Values.controllers.enabled }}

  # controllers.enabled
  - {apiGroups: [apiregistration.k8s.io], resources: [apiservices], verbs: [list, watch]}
  {{- end }}
  {{- if .Values.admission.enabled }}

  # admission.enabled
  - {apiGroups: [""], resources: [namespaces], verbs: [get, list, watch]}
  {{- end }}
  {{- if .Values.scheduler.enabled }}

  # scheduler.enabled
  - {apiGroups: [orlop.dev], resources: [schedulerprofiles], verbs: [list, watch]}
  - {apiGroups: [orlop.dev], resources: [schedulerprofiles/status], verbs: [update]}
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch, delete]}
  - {apiGroups: [""], resources: [pods/binding, pods/eviction], verbs: [create]}
  - {apiGroups: [""], resources: [pods/status], verbs: [patch]}
  - {apiGroups: [""], resources: [nodes, namespaces, services, replicationcontrollers], verbs: [list, watch]}
  - {apiGroups: [""], resources: [persistentvolumes, persistentvolumeclaims], verbs: [list, watch, patch]}
  - {apiGroups: [apps], resources: [replicasets, statefulsets], verbs: [list, watch]}
  - {apiGroups: [batch], resources: [jobs], verbs: [list, watch]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [list, watch]}
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses, csinodes, csidrivers, csistoragecapacities, volumeattachments]
    verbs: [list, watch]
  - {apiGroups: [metrics.k8s.io], resources: [nodes], verbs: [list]}
  {{- end }}
  {{- if .Values.rbac.manageGrants }}

  # rbac.manageGrants
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles, roles, clusterrolebindings, rolebindings]
    verbs: [get, list, create, update, delete]
  - {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles, roles], verbs: [escalate, bind]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: orlop-attach
  labels: {{- include "orlop.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: orlop-attach}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace | quote }}, name: orlop}
