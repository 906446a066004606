{{- if .Values.shop.enabled }}
{{- $cluster := .Values.shop.cluster | default (ternary .Values.cluster.name "" .Values.cluster.create) }}
{{- if not $cluster }}
{{- fail "shop.enabled requires shop.cluster, the name of a KVCluster, or cluster.create" }}
{{- end }}
{{- $name := printf "%s-shop" $cluster }}
{{- $selector := dict "app.kubernetes.io/name" "trilith-shop" "app.kubernetes.io/instance" $cluster }}
apiVersion: kv.trilith.dev/v1beta1
kind: KVUser
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  # Only the operator can delete it, which is uninstalled at the same time.
  {{- include "trilith.metadata" (dict "root" $ "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
spec:
  cluster: {{ $cluster }}
  grants:
    {{- range list "shop-goods" "shop-carts" "shop-orders" }}
    - {table: {{ . }}, rights: [Read, Write, Alter]}
    {{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.metadata" (dict "root" $ "labels" $selector) | nindent 2 }}
spec:
  replicas: {{ .Values.shop.replicas }}
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      {{- include "trilith.metadata" (dict "root" $ "labels" $selector) | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "trilith.podSecurity" . | nindent 8 }}
      containers:
        - name: shop
          image: {{ include "trilith.image" (list $ .Values.shop.image) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - {name: TRILITH_ENDPOINT, value: {{ printf "%s.%s.svc:7400" $cluster .Release.Namespace | quote }}}
            - {name: SHOP_USER_FOLDER, value: /user}
            - {name: SHOP_LISTEN, value: "[::]:8000"}
            - {name: SHOP_TABLE_REPLICAS, value: {{ .Values.shop.tableReplicas | default 3 | quote }}}
          ports:
            - {name: http, containerPort: 8000}
          # The shop listens once the cluster is ready.
          startupProbe:
            tcpSocket: {port: http}
            periodSeconds: 2
            failureThreshold: 300
          readinessProbe:
            httpGet: {path: /, port: http}
            periodSeconds: 5
          resources:
            requests: {cpu: 20m, memory: 32Mi}
            limits: {memory: 128Mi}
          securityContext:
            {{- include "trilith.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - {name: user, mountPath: /user, readOnly: true}
      volumes:
        # The operator creates it once the cluster responds. Until then, the pod waits.
        - {name: user, secret: {secretName: {{ $name }}-trilith}}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.metadata" (dict "root" $ "labels" $selector) | nindent 2 }}
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    {{- toYaml $selector | nindent 4 }}
  ports:
    - {name: http, port: 80, targetPort: http}
{{- if .Values.shop.ingress.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- include "trilith.metadata" (dict "root" $ "labels" $selector "annotations" .Values.shop.ingress.annotations) | nindent 2 }}
spec:
  {{- with .Values.shop.ingress.className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with .Values.shop.ingress.tls }}
  tls:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    - {{- with .Values.shop.ingress.host }}
      host: {{ . | quote }}
      {{- end }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: {{ $name }}, port: {name: http}}}
{{- end }}
{{- end }}
