{{- if .Values.cluster.create }}
{{- if and .Values.watchNamespaces (not (has .Release.Namespace .Values.watchNamespaces)) }}
{{- fail (printf "cluster.create creates a cluster in %s, but watchNamespaces does not contain that namespace, so the cluster would not be managed" .Release.Namespace) }}
{{- end }}
apiVersion: kv.trilith.dev/v1beta1
kind: KVCluster
metadata:
  name: {{ .Values.cluster.name }}
  namespace: {{ .Release.Namespace }}
  # It has data, so Helm never deletes it. To delete it: kubectl delete kvcluster {{ .Values.cluster.name }}
  {{- include "trilith.metadata" (dict "root" $ "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
{{- $spec := deepCopy .Values.cluster.spec }}
{{- with include "trilith.metadata" (merge (dict "root" $) ($spec.inheritedMetadata | default dict)) | fromYaml }}
{{- $_ := set $spec "inheritedMetadata" . }}
{{- end }}
{{- if and .Values.image.pullSecrets (not (hasKey $spec "imagePullSecrets")) }}
{{- $_ := set $spec "imagePullSecrets" .Values.image.pullSecrets }}
{{- end }}
{{- if and .Values.ingress.enabled .Values.ingress.host (eq .Values.cluster.name (.Values.ingress.cluster | default .Values.cluster.name)) }}
{{- /* Nodes reject HTTP requests for unknown host names. In their settings, a wildcard has no asterisk. */}}
{{- $config := $spec.config | default dict }}
{{- $hosts := compact (list $config.allowed_hosts (trimPrefix "*" .Values.ingress.host)) | join "," }}
{{- $_ := set $spec "config" (merge (dict "allowed_hosts" $hosts) $config) }}
{{- end }}
spec:
  {{- toYaml $spec | nindent 2 }}
{{- end }}
{{- if .Values.table.create }}
{{- if not .Values.cluster.create }}
{{- fail "table.create requires cluster.create: the table is created in that cluster" }}
{{- end }}
---
apiVersion: kv.trilith.dev/v1beta1
kind: KVTable
metadata:
  name: {{ .Values.table.name }}
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.metadata" (dict "root" $ "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
spec:
  {{- toYaml (merge (dict "cluster" .Values.cluster.name) .Values.table.spec) | nindent 2 }}
{{- end }}
