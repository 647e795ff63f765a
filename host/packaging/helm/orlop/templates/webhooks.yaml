{{- /*
Orlop fills in the webhooks, but may not create these objects, so they stay deleted after `helm uninstall`.
Do not add `webhooks: []`: Helm would then manage that field in every upgrade.
*/}}
{{- range list "Mutating" "Validating" }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: {{ . }}WebhookConfiguration
metadata:
  name: orlop-attach
  labels: {{- include "orlop.labels" $ | nindent 4 }}
{{- end }}
