{{- $files := include "orlop.files" . | fromJson -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orlop
  {{- include "orlop.metadata" . | nindent 2 }}
spec:
  replicas: {{ .Values.replicaCount }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {{- include "orlop.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "orlop.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- if or $files .Values.podAnnotations }}
      annotations:
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
        {{- range $name, $text := $files }}
        files.orlop.dev/{{ $name }}: {{ toJson $text }}
        {{- end }}
      {{- end }}
    spec:
      # Orlop's scheduler cannot place the pods in which it runs.
      schedulerName: default-scheduler
      serviceAccountName: orlop
      # Orlop's settings are also variables that start with ORLOP_.
      enableServiceLinks: false
      # There is no fsGroup, because only the owner may write to the cache of native code.
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: orlop
          image: {{ include "orlop.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - attach
            - run
            - --namespace={{ .Release.Namespace }}
            - --pod-name=$(POD_NAME)
            - --enable={{ include "orlop.features" . }}
            - --webhook-service=orlop
            - --listen=[::]:{{ .Values.webhook.port }}
            - --health-listen=[::]:8081
            {{- if $files }}
            - --policies=/etc/orlop
            {{- end }}
            - --cache-dir=/tmp/orlop
            - {{ print "--log=" .Values.log | quote }}
            {{- if .Values.webhook.clientCA }}
            - --webhook-client-ca=/etc/orlop/client-ca.crt
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {apiVersion: v1, fieldPath: metadata.name}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: https, containerPort: {{ .Values.webhook.port }}}
            - {name: metrics, containerPort: 8081}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          # It passes while plugins compile and while the API server is down, so there is no startup probe.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          {{- with .Values.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            {{- if $files }}
            - {name: files, mountPath: /etc/orlop, readOnly: true}
            {{- end }}
            - {name: tmp, mountPath: /tmp}
      volumes:
        {{- if $files }}
        # With a shared ConfigMap, an upgrade to an invalid file would also keep the old ReplicaSet's pods from starting.
        - name: files
          downwardAPI:
            items:
              {{- range $name, $_ := $files }}
              - path: {{ $name }}
                fieldRef: {apiVersion: v1, fieldPath: "metadata.annotations['files.orlop.dev/{{ $name }}']"}
              {{- end }}
        {{- end }}
        - {name: tmp, emptyDir: {}}
      {{- range $field := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" "affinity" }}
      {{- with get $.Values $field }}{{ dict $field . | toYaml | nindent 6 }}{{ end }}
      {{- end }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}{{ toYaml . | nindent 8 }}{{ else }}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: {{- include "orlop.selector" . | nindent 14 }}
        {{- end }}
