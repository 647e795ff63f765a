{{- /* The checks for which values.schema.json cannot give a clear message. */}}

{{- if or (eq .Release.Namespace "default") (hasPrefix "kube-" .Release.Namespace) }}
{{- fail "Orlop needs its own namespace, because no admission plugin applies there; pass --namespace orlop-system" }}
{{- end }}

{{- if not (include "orlop.features" .) }}
{{- fail "set at least one of controllers.enabled, admission.enabled and scheduler.enabled" }}
{{- end }}

{{- if and .Values.policies.scheduler (not .Values.scheduler.enabled) }}
{{- fail "policies.scheduler needs scheduler.enabled=true" }}
{{- end }}

{{- range $name, $text := .Values.policies }}
{{- if and $text (fromYaml $text).Error }}
{{- fail (printf "policies.%s must be the text of a YAML file, as from --set-file: %s" $name (fromYaml $text).Error) }}
{{- end }}
{{- end }}

{{- with .Values.webhook.clientCA }}
{{- if or (not (contains "BEGIN CERTIFICATE" .)) (contains "PRIVATE KEY" .) }}
{{- fail "webhook.clientCA must be a certificate in PEM without its key, as from --set-file" }}
{{- end }}
{{- end }}

{{- if eq (int .Values.webhook.port) 8081 }}
{{- fail "webhook.port cannot be 8081, which serves probes and metrics" }}
{{- end }}

{{- with .Values.networkPolicy }}
{{- if and .enabled (not .apiServers) }}
{{- fail "networkPolicy.enabled needs networkPolicy.apiServers" }}
{{- else if and (not .enabled) (or .apiServers .monitoring) }}
{{- fail "networkPolicy.apiServers and networkPolicy.monitoring need networkPolicy.enabled=true" }}
{{- end }}
{{- end }}

{{- range $key, $_ := .Values.podLabels }}
{{- if hasKey (include "orlop.labels" $ | fromYaml) $key }}
{{- fail (printf "podLabels cannot replace the chart's label %s" $key) }}
{{- end }}
{{- end }}
