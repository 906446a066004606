# Values of the Trilith operator chart. values.schema.json rejects unknown values.

# Settings for all images.
image:
  # The registry and path before every image name, such as registry.example.com/trilith.
  registry: ""
  # The tag of all images. Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Pull secrets in the release's namespace, each as {name: …}. They also apply to the cluster
  # below. Other KVClusters have their own in spec.imagePullSecrets.
  pullSecrets: []

# Labels and annotations for all objects and pods of this chart, except the CRDs. The objects of the
# cluster below inherit them. Other KVClusters have their own in spec.inheritedMetadata.
commonLabels: {}
commonAnnotations: {}

# The namespaces with KVClusters and KVTables that the operator manages. They must exist. Default:
# all namespaces. Then the operator may read and write Secrets and run pods everywhere, also in
# kube-system, which equals the role cluster-admin.
# With a list, the operator has no permissions in other namespaces, except for its Lease in the
# release's namespace. Two releases must not manage the same namespace.
watchNamespaces: []

operator:
  image:
    name: trilith-operator
    # Default: image.tag.
    tag: ""
  # One replica is the leader. The others are on standby.
  replicas: 1
  log:
    # error, warn, info, debug or trace, optionally by module.
    level: info
    # json or human.
    format: json
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}
  # Further environment variables, as in the env of a container.
  extraEnv: []
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""

# The image of storage nodes for KVClusters that set neither image nor version.
node:
  image:
    name: trilith-node
    tag: ""

serviceAccount:
  create: true
  # The name of an existing account, if create is false. Default: the release's name with the suffix
  # -operator.
  name: ""
  annotations: {}

rbac:
  # Creates roles with exactly the permissions that the operator needs.
  create: true
  # Extends the view, edit and admin roles of Kubernetes to the four resources, and lets Service
  # Binding controllers read KVUsers.
  userRoles: true
  # Allows the operator to create ServiceMonitors, for KVClusters that enable them.
  serviceMonitors: true

crds:
  # Helm installs the CRDs of a chart, but never updates them. If this and rbac.create are true, a
  # Job updates them before each upgrade. The CRDs and all data are kept when the chart is
  # uninstalled. Before you install a newer chart after that, run `kubectl apply --server-side
  # --force-conflicts -f charts/trilith/crds`.
  upgrade: true

# The metrics of the operator.
metrics:
  service:
    enabled: true
    annotations: {}
  serviceMonitor:
    # Requires the Prometheus operator.
    enabled: false
    labels: {}
    interval: 30s
  # A Grafana dashboard for the nodes, in a ConfigMap with the label that Grafana's sidecar selects.
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}
  # Alert rules. Requires the Prometheus operator.
  alerts:
    enabled: false
    labels: {}

# Creates a KVCluster in the release's namespace. It is kept when the chart is uninstalled.
cluster:
  create: false
  name: trilith
  # The spec of the KVCluster; see `kubectl explain kvcluster.spec`.
  spec:
    pools:
      - name: main
        storage:
          size: 10Gi

# Creates a KVTable in that cluster. It is kept when the chart is uninstalled.
table:
  create: false
  # Clients use the table named default if they specify none.
  name: default
  # The spec of the KVTable. The chart sets `cluster`.
  spec: {}

# Exposes the HTTP port (REST API and console) of a KVCluster. The console asks for the name and the
# password of a KVUser. If the KVCluster requires security, the ingress controller must connect to it
# over TLS: for ingress-nginx, add the annotation nginx.ingress.kubernetes.io/backend-protocol: HTTPS.
# If it is open, put an authenticating proxy in front of it. If it has a networkPolicy, add the ingress
# controller to its clients.
ingress:
  enabled: false
  # The name of the KVCluster, in the release's namespace. Default: the cluster above.
  cluster: ""
  className: ""
  annotations: {}
  # The host name. Nodes reject requests for unknown host names. The chart adds this one to the
  # cluster above, which restarts its nodes one at a time. For any other KVCluster, add it to
  # spec.config.allowed_hosts.
  host: ""
  path: /
  # The tls section of the Ingress.
  tls: []

# An example application: an online shop that stores all its data in a KVCluster (examples/shop).
# Its customers do not authenticate, but the shop has a KVUser. In a KVCluster without security, the shop
# is anonymous.
shop:
  enabled: false
  # The name of the KVCluster, in the release's namespace. Default: the cluster above.
  cluster: ""
  # The number of shop pods. All shops of a cluster share their data.
  replicas: 1
  # The number of replicas of the shop's tables. The shop starts once the cluster has that many
  # nodes.
  tableReplicas: 3
  image:
    name: trilith-shop
    tag: ""
  ingress:
    enabled: false
    className: ""
    annotations: {}
    host: ""
    # The tls section of the Ingress.
    tls: []

# `helm test` checks whether the nodes of a cluster respond to a KVUser.
test:
  image:
    name: trilith
    tag: ""
  # HOST:PORT of a gRPC listener of an open cluster. Default: the cluster above, if it is created.
  endpoint: ""
