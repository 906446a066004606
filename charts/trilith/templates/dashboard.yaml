{{- if .Values.metrics.dashboard.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "trilith.name" . }}-dashboard
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.operatorMetadata" (dict "root" $ "labels" .Values.metrics.dashboard.labels) | nindent 2 }}
data:
  trilith.json: |-
    {{- .Files.Get "dashboards/trilith.json" | nindent 4 }}
{{- end }}
