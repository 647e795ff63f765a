{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: orlop
  {{- include "orlop.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "orlop.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{protocol: TCP, port: {{ .Values.webhook.port }}}]
      from: {{- toYaml .Values.networkPolicy.apiServers | nindent 8 }}
    {{- with .Values.networkPolicy.monitoring }}
    - ports: [{protocol: TCP, port: 8081}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
