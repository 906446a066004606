{{- if and .Values.rbac.create .Values.rbac.userRoles }}
# Kubernetes adds these rules to its own roles view, edit and admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "trilith.name" . }}-{{ .Release.Namespace }}-view
  {{- $labels := dict
    "rbac.authorization.k8s.io/aggregate-to-view" "true"
    "rbac.authorization.k8s.io/aggregate-to-edit" "true"
    "rbac.authorization.k8s.io/aggregate-to-admin" "true"
  }}
  {{- include "trilith.operatorMetadata" (dict "root" $ "labels" $labels) | nindent 2 }}
rules:
  - apiGroups: [kv.trilith.dev]
    resources: [kvclusters, kvtables, kvusers, kvbackups, kvclusters/status, kvtables/status, kvusers/status, kvbackups/status]
    verbs: [get, list, watch]
  - apiGroups: [kv.trilith.dev]
    resources: [kvclusters/scale]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "trilith.name" . }}-{{ .Release.Namespace }}-edit
  {{- $labels := dict
    "rbac.authorization.k8s.io/aggregate-to-edit" "true"
    "rbac.authorization.k8s.io/aggregate-to-admin" "true"
  }}
  {{- include "trilith.operatorMetadata" (dict "root" $ "labels" $labels) | nindent 2 }}
rules:
  - apiGroups: [kv.trilith.dev]
    resources: [kvclusters, kvtables, kvusers, kvbackups]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [kv.trilith.dev]
    resources: [kvclusters/scale]
    verbs: [update, patch]
---
# A controller of the Service Binding specification reads the name of a user's Secret.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "trilith.name" . }}-{{ .Release.Namespace }}-service-binding
  {{- include "trilith.operatorMetadata" (dict "root" $ "labels" (dict "servicebinding.io/controller" "true")) | nindent 2 }}
rules:
  - apiGroups: [kv.trilith.dev]
    resources: [kvusers]
    verbs: [get, list, watch]
{{- end }}
