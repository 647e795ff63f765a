apiVersion: v1
kind: ServiceAccount
metadata:
  name: orlop
  {{- include "orlop.metadata" . | nindent 2 }}
