{{/* The operator's permissions in the namespaces that it manages. There are no wildcards and no unused verbs. */}}
{{- define "trilith.rules.watched" -}}
- apiGroups: [kv.trilith.dev]
  resources: [kvclusters, kvtables, kvbackups]
  verbs: [get, list, watch, patch]
- apiGroups: [kv.trilith.dev]
  resources: [kvclusters/status, kvtables/status, kvusers/status, kvbackups/status]
  verbs: [patch]
# The user of the ServiceMonitor belongs to the operator.
- apiGroups: [kv.trilith.dev]
  resources: [kvusers]
  verbs: [get, list, watch, create, patch]
# Certificates and passwords. The operator cannot list Secrets.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, patch]
# The deletion of a namespace drops no tables, users or backups.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get]
# For owner references that block the deletion of the owner.
- apiGroups: [kv.trilith.dev]
  resources: [kvclusters/finalizers, kvusers/finalizers]
  verbs: [update]
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [configmaps, persistentvolumeclaims]
  verbs: [get, list, watch, create, patch, delete]
# These are deleted together with their owner.
- apiGroups: [""]
  resources: [services, serviceaccounts]
  verbs: [get, list, watch, create, patch]
# StatefulSets create the pods. To restart a pod, the operator deletes it. A changed annotation updates the
# certificates of a pod at once. The operator creates preflight pods, and those of nodes only in dry runs.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, create, patch, delete]
# The pod of a dead node is marked as not ready, so that it leaves the Service.
- apiGroups: [""]
  resources: [pods/status]
  verbs: [patch]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets/status]
  verbs: [patch]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch, create, patch, delete]
{{- if .Values.rbac.serviceMonitors }}
- apiGroups: [monitoring.coreos.com]
  resources: [servicemonitors]
  verbs: [get, create, patch, delete]
{{- end }}
# The Events of a StatefulSet say why it cannot create a pod.
- apiGroups: [""]
  resources: [events]
  verbs: [get, list, create, patch]
{{- end }}

{{/* Cluster-scoped resources: which pods machines can run, which machines can mount a volume, and whether storage classes allow volume expansion. */}}
{{- define "trilith.rules.cluster" -}}
- apiGroups: [""]
  resources: [nodes, persistentvolumes]
  verbs: [get, list, watch]
- apiGroups: [storage.k8s.io]
  resources: [storageclasses]
  verbs: [get, list, watch]
{{- end }}
