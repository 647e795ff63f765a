{{/* A cluster has one installation, so no object's name depends on the release's. */}}

{{- define "orlop.selector" -}}
app.kubernetes.io/name: orlop
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "orlop.labels" -}}
{{ include "orlop.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The metadata of a namespaced object, without its name. */}}
{{- define "orlop.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels: {{- include "orlop.labels" . | nindent 2 }}
{{- end }}

{{- define "orlop.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}
{{- end }}

{{/* The argument of --enable. */}}
{{- define "orlop.features" -}}
{{- $enabled := list }}
{{- range list "controllers" "admission" "scheduler" }}
{{- if (get $.Values .).enabled }}{{ $enabled = append $enabled . }}{{ end }}
{{- end }}
{{- join "," $enabled }}
{{- end }}

{{/* The files in /etc/orlop. */}}
{{- define "orlop.files" -}}
{{- $files := dict }}
{{- with .Values.policies.plugins }}{{ $_ := set $files "plugins.yaml" . }}{{ end }}
{{- with .Values.policies.scheduler }}{{ $_ := set $files "scheduler.yaml" . }}{{ end }}
{{- with .Values.webhook.clientCA }}{{ $_ := set $files "client-ca.crt" . }}{{ end }}
{{- toJson $files }}
{{- end }}
