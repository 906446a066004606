{{- if .Values.metrics.alerts.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "trilith.name" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.operatorMetadata" (dict "root" $ "labels" .Values.metrics.alerts.labels) | nindent 2 }}
spec:
  {{- .Files.Get "dashboards/alerts.yaml" | nindent 2 }}
{{- end }}
