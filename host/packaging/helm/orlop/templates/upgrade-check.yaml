{{- /* `lookup` finds nothing under a GitOps tool, which would also run this hook before the first installation. */ -}}
{{- $running := lookup "apps/v1" "Deployment" .Release.Namespace "orlop" }}
{{- $image := include "orlop.image" . }}
{{- if and $running (ne (first $running.spec.template.spec.containers).image $image) }}
# Stops the upgrade before any replica is replaced, if the new release would not run a stored plugin.
apiVersion: batch/v1
kind: Job
metadata:
  name: orlop-upgrade-check
  {{- include "orlop.metadata" . | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      # With the replicas' selector, the Service would send reviews to this pod.
      labels:
        app.kubernetes.io/name: orlop-upgrade-check
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      schedulerName: default-scheduler
      serviceAccountName: orlop
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: orlop
          image: {{ $image | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [attach, fits]
          {{- with .Values.env }}
          env: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          terminationMessagePolicy: FallbackToLogsOnError
      {{- range $field := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" "affinity" }}
      {{- with get $.Values $field }}{{ dict $field . | toYaml | nindent 6 }}{{ end }}
      {{- end }}
{{- end }}
