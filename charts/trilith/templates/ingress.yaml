{{- if .Values.ingress.enabled }}
{{- $cluster := .Values.ingress.cluster | default (ternary .Values.cluster.name "" .Values.cluster.create) }}
{{- if not $cluster }}
{{- fail "ingress.enabled requires ingress.cluster, the name of a KVCluster, or cluster.create" }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $cluster }}
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.operatorMetadata" (dict "root" $ "annotations" .Values.ingress.annotations) | nindent 2 }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with .Values.ingress.tls }}
  tls:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    - {{- with .Values.ingress.host }}
      host: {{ . | quote }}
      {{- end }}
      http:
        paths:
          - path: {{ .Values.ingress.path }}
            pathType: Prefix
            backend: {service: {name: {{ $cluster }}, port: {number: 7402}}}
{{- end }}
