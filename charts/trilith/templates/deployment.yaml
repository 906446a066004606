apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "trilith.name" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.operatorMetadata" (dict "root" $) | nindent 2 }}
spec:
  replicas: {{ .Values.operator.replicas }}
  selector:
    matchLabels:
      {{- include "trilith.selector" . | nindent 6 }}
  template:
    metadata:
      {{- include "trilith.operatorMetadata" (dict "root" $ "labels" .Values.operator.podLabels "annotations" .Values.operator.podAnnotations) | nindent 6 }}
    spec:
      serviceAccountName: {{ include "trilith.serviceAccount" . }}
      automountServiceAccountToken: true
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "trilith.podSecurity" . | nindent 8 }}
      {{- with .Values.operator.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      containers:
        - name: operator
          image: {{ include "trilith.image" (list $ .Values.operator.image) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [run]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: TRILITH_OPERATOR_HTTP, value: "[::]:8080"}
            - {name: TRILITH_OPERATOR_LEASE, value: {{ include "trilith.operator" . }}}
            - {name: TRILITH_OPERATOR_NAMESPACES, value: {{ join "," .Values.watchNamespaces | quote }}}
            - {name: TRILITH_OPERATOR_NODE_IMAGE, value: {{ include "trilith.image" (list $ .Values.node.image) | quote }}}
            - {name: TRILITH_OPERATOR_LOG_LEVEL, value: {{ .Values.operator.log.level | quote }}}
            - {name: TRILITH_OPERATOR_LOG_FORMAT, value: {{ .Values.operator.log.format | quote }}}
            {{- with .Values.operator.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: http, containerPort: 8080}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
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
      {{- with .Values.operator.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- else }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "trilith.selector" . | nindent 14 }}
      {{- end }}
{{- if gt (int .Values.operator.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "trilith.operator" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.operatorMetadata" (dict "root" $) | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "trilith.selector" . | nindent 6 }}
{{- end }}
