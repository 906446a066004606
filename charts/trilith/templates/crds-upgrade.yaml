{{- if and .Values.crds.upgrade .Values.rbac.create }}
{{- $name := printf "%s-crds" (include "trilith.name" .) }}
{{- $wide := printf "%s-%s" $name .Release.Namespace }}
# Helm never updates existing CRDs. This Job does it before each upgrade, with a service account
# that has no other permissions and is deleted afterwards.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- $annotations := dict
    "helm.sh/hook" "pre-upgrade"
    "helm.sh/hook-weight" "-10"
    "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed"
  }}
  {{- include "trilith.operatorMetadata" (dict "root" $ "annotations" $annotations) | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $wide }}
  {{- $annotations := dict
    "helm.sh/hook" "pre-upgrade"
    "helm.sh/hook-weight" "-10"
    "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed"
  }}
  {{- include "trilith.operatorMetadata" (dict "root" $ "annotations" $annotations) | nindent 2 }}
rules:
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [kvclusters.kv.trilith.dev, kvtables.kv.trilith.dev, kvusers.kv.trilith.dev, kvbackups.kv.trilith.dev]
    verbs: [list, watch, patch]
  # The create verb cannot be limited by resourceNames.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $wide }}
  {{- $annotations := dict
    "helm.sh/hook" "pre-upgrade"
    "helm.sh/hook-weight" "-9"
    "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed"
  }}
  {{- include "trilith.operatorMetadata" (dict "root" $ "annotations" $annotations) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $wide }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  # A failed Job is kept, so that its log can be read.
  {{- $annotations := dict
    "helm.sh/hook" "pre-upgrade"
    "helm.sh/hook-weight" "0"
    "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded"
  }}
  {{- include "trilith.operatorMetadata" (dict "root" $ "annotations" $annotations) | nindent 2 }}
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 280
  template:
    metadata:
      {{- $labels := dict
        "app.kubernetes.io/name" "trilith-crds"
        "app.kubernetes.io/instance" .Release.Name
      }}
      {{- include "trilith.metadata" (dict "root" $ "labels" $labels) | nindent 6 }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      restartPolicy: Never
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "trilith.podSecurity" . | nindent 8 }}
      containers:
        - name: crds
          image: {{ include "trilith.image" (list $ .Values.operator.image) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [crds, apply]
          resources:
            {{- toYaml .Values.operator.resources | nindent 12 }}
          securityContext:
            {{- include "trilith.containerSecurity" . | nindent 12 }}
      {{- with .Values.operator.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
