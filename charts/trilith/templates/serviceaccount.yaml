{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "trilith.serviceAccount" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.operatorMetadata" (dict "root" $ "annotations" .Values.serviceAccount.annotations) | nindent 2 }}
# Only pods that need the token mount it.
automountServiceAccountToken: false
{{- end }}
