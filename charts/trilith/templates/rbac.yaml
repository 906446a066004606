{{- if .Values.rbac.create }}
{{- $subject := dict "kind" "ServiceAccount" "name" (include "trilith.serviceAccount" .) "namespace" .Release.Namespace }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "trilith.name" . }}-{{ .Release.Namespace }}
  {{- include "trilith.operatorMetadata" (dict "root" $) | nindent 2 }}
rules:
  {{- include "trilith.rules.cluster" . | nindent 2 }}
  {{- if not .Values.watchNamespaces }}
  {{- include "trilith.rules.watched" . | nindent 2 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "trilith.name" . }}-{{ .Release.Namespace }}
  {{- include "trilith.operatorMetadata" (dict "root" $) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "trilith.name" . }}-{{ .Release.Namespace }}}
subjects:
  - {{- toYaml $subject | nindent 4 }}
{{- range .Values.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "trilith.name" $ }}
  namespace: {{ . }}
  {{- include "trilith.operatorMetadata" (dict "root" $) | nindent 2 }}
rules:
  {{- include "trilith.rules.watched" $ | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "trilith.name" $ }}
  namespace: {{ . }}
  {{- include "trilith.operatorMetadata" (dict "root" $) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "trilith.name" $ }}}
subjects:
  - {{- toYaml $subject | nindent 4 }}
{{- end }}
---
# The namespace of the operator: a Lease elects the leader among its replicas.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "trilith.name" . }}-leader
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.operatorMetadata" (dict "root" $) | nindent 2 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ include "trilith.operator" . }}]
    verbs: [get, update]
  # The create verb cannot be limited by resourceNames.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "trilith.name" . }}-leader
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.operatorMetadata" (dict "root" $) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "trilith.name" . }}-leader}
subjects:
  - {{- toYaml $subject | nindent 4 }}
{{- end }}
