apiVersion: v1
kind: Service
metadata:
  name: orlop
  {{- include "orlop.metadata" . | nindent 2 }}
spec:
  selector: {{- include "orlop.selector" . | nindent 4 }}
  ports:
    - {name: https, port: 443, targetPort: https}
