{{- define "nodedb.labels" -}}
{app.kubernetes.io/name: nodedb, app.kubernetes.io/instance: {{ quote .Release.Name }}}
{{- end }}

{{- define "nodedb.peers" -}}
{{- $count := int .Values.replicas }}
{{- if or (lt $count 1) (gt $count 16) }}{{ fail "replicas must be between 1 and 16" }}{{ end }}
{{- range $i := until $count }}
{{- if $i }},{{ end }}{{ $.Release.Name }}-{{ $i }}.{{ $.Release.Name }}-nodes
{{- end }}
{{- end }}

{{- define "nodedb.otherNodes" -}}
{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ include "nodedb.labels" . }}}}
{{- end }}
