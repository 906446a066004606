{{- $endpoint := .Values.test.endpoint }}
{{- $user := "" }}
{{- if and (not $endpoint) .Values.cluster.create }}
{{- $endpoint = printf "%s.%s.svc:7400" .Values.cluster.name .Release.Namespace }}
{{- $user = printf "%s-ping" .Values.cluster.name }}
apiVersion: kv.trilith.dev/v1beta1
kind: KVUser
metadata:
  name: {{ $user }}
  namespace: {{ .Release.Namespace }}
  # It is created before the pod.
  {{- $annotations := dict
    "helm.sh/hook" "test"
    "helm.sh/hook-weight" "-1"
    "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded"
  }}
  {{- include "trilith.metadata" (dict "root" $ "annotations" $annotations) | nindent 2 }}
spec:
  cluster: {{ .Values.cluster.name }}
---
{{- end }}
{{- if $endpoint }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "trilith.name" . }}-ping
  namespace: {{ .Release.Namespace }}
  # The pod is kept until the next test, for `helm test --logs`.
  {{- $labels := dict
    "app.kubernetes.io/name" "trilith-ping"
    "app.kubernetes.io/instance" .Release.Name
  }}
  {{- $annotations := dict
    "helm.sh/hook" "test"
    "helm.sh/hook-delete-policy" "before-hook-creation"
  }}
  {{- include "trilith.metadata" (dict "root" $ "labels" $labels "annotations" $annotations) | nindent 2 }}
spec:
  automountServiceAccountToken: false
  restartPolicy: Never
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- include "trilith.podSecurity" . | nindent 4 }}
  containers:
    - name: ping
      image: {{ include "trilith.image" (list $ .Values.test.image) }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [ping]
      env:
        - {name: TRILITH_ENDPOINT, value: {{ $endpoint | quote }}}
        {{- if $user }}
        - {name: TRILITH_USER_FOLDER, value: /user}
        {{- end }}
      resources:
        requests: {cpu: 10m, memory: 16Mi}
      securityContext:
        {{- include "trilith.containerSecurity" . | nindent 8 }}
      {{- if $user }}
      volumeMounts:
        - {name: user, mountPath: /user, readOnly: true}
  volumes:
    - {name: user, secret: {secretName: {{ $user }}-trilith}}
      {{- end }}
{{- end }}
