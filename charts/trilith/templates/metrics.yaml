{{- if or .Values.metrics.service.enabled .Values.metrics.serviceMonitor.enabled }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "trilith.name" . }}-metrics
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.operatorMetadata" (dict "root" $ "annotations" .Values.metrics.service.annotations) | nindent 2 }}
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    {{- include "trilith.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 8080, targetPort: http}
{{- end }}
{{- if .Values.metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "trilith.operator" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.operatorMetadata" (dict "root" $ "labels" .Values.metrics.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "trilith.selector" . | nindent 6 }}
  endpoints:
    - {port: http, path: /metrics, interval: {{ .Values.metrics.serviceMonitor.interval }}}
{{- end }}
