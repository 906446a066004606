{{/* The name of the operator's objects. */}}
{{- define "trilith.name" -}}
{{- .Release.Name | trunc 50 | trimSuffix "-" -}}
{{- end }}

{{/* The name for kinds that the operator also creates for KVClusters, since a KVCluster may have the name of the release. */}}
{{- define "trilith.operator" -}}
{{ include "trilith.name" . }}-operator
{{- end }}

{{- define "trilith.serviceAccount" -}}
{{- if not (or .Values.serviceAccount.create .Values.serviceAccount.name) }}
{{- fail "serviceAccount.name is required if serviceAccount.create is false" }}
{{- end }}
{{- .Values.serviceAccount.name | default (include "trilith.operator" .) -}}
{{- end }}

{{- define "trilith.selector" -}}
app.kubernetes.io/name: trilith-operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "trilith.labels" -}}
{{ include "trilith.selector" . }}
app.kubernetes.io/component: operator
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* The labels and annotations of an object or a pod template. Its own have precedence over the common ones:
     include "trilith.metadata" (dict "root" $ "labels" $labels "annotations" $annotations) */}}
{{- define "trilith.metadata" -}}
{{- $metadata := dict -}}
{{- with merge (dict) (.labels | default dict) (.root.Values.commonLabels | default dict) -}}
{{- $_ := set $metadata "labels" . -}}
{{- end -}}
{{- with merge (dict) (.annotations | default dict) (.root.Values.commonAnnotations | default dict) -}}
{{- $_ := set $metadata "annotations" . -}}
{{- end -}}
{{- toYaml $metadata -}}
{{- end }}

{{/* The same, with the labels of the operator. */}}
{{- define "trilith.operatorMetadata" -}}
{{- $labels := merge (include "trilith.labels" .root | fromYaml) (.labels | default dict) -}}
{{- include "trilith.metadata" (dict "root" .root "labels" $labels "annotations" .annotations) -}}
{{- end }}

{{/* The full reference of an image: include "trilith.image" (list $ .Values.node.image) */}}
{{- define "trilith.image" -}}
{{- $root := index . 0 -}}
{{- $image := index . 1 -}}
{{- with $root.Values.image.registry }}{{ . | trimSuffix "/" }}/{{ end -}}
{{- $image.name }}:{{ $image.tag | default $root.Values.image.tag | default $root.Chart.AppVersion -}}
{{- end }}

{{/* The security context of all pods of this chart. It meets the restricted Pod Security Standard.
     The user is that of the image, or the one that OpenShift chooses. */}}
{{- define "trilith.podSecurity" -}}
runAsNonRoot: true
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "trilith.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end }}
