apiVersion: v1
kind: ConfigMap
metadata:
  name: orlop
  {{- include "orlop.metadata" . | nindent 2 }}
data: {{- include "orlop.files" . | nindent 2 }}
