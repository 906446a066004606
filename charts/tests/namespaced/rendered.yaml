---
# Source: trilith/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: trilith-operator
  namespace: trilith-system
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    helm.sh/chart: trilith-0.1.0
# Only pods that need the token mount it.
automountServiceAccountToken: false
---
# Source: trilith/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: trilith-trilith-system
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    helm.sh/chart: trilith-0.1.0
rules:
  - apiGroups: [""]
    resources: [nodes, persistentvolumes]
    verbs: [get, list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get, list, watch]
---
# Source: trilith/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: trilith-trilith-system
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    helm.sh/chart: trilith-0.1.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: trilith-trilith-system}
subjects:
  -
    kind: ServiceAccount
    name: trilith-operator
    namespace: trilith-system
---
# Source: trilith/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: trilith
  namespace: orders
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    helm.sh/chart: trilith-0.1.0
rules:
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
  # The Events of a StatefulSet say why it cannot create a pod.
  - apiGroups: [""]
    resources: [events]
    verbs: [get, list, create, patch]
---
# Source: trilith/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: trilith
  namespace: carts
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    helm.sh/chart: trilith-0.1.0
rules:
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
  # The Events of a StatefulSet say why it cannot create a pod.
  - apiGroups: [""]
    resources: [events]
    verbs: [get, list, create, patch]
---
# Source: trilith/templates/rbac.yaml
# The namespace of the operator: a Lease elects the leader among its replicas.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: trilith-leader
  namespace: trilith-system
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    helm.sh/chart: trilith-0.1.0
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [trilith-operator]
    verbs: [get, update]
  # The create verb cannot be limited by resourceNames.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
---
# Source: trilith/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: trilith
  namespace: orders
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    helm.sh/chart: trilith-0.1.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: trilith}
subjects:
  -
    kind: ServiceAccount
    name: trilith-operator
    namespace: trilith-system
---
# Source: trilith/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: trilith
  namespace: carts
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    helm.sh/chart: trilith-0.1.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: trilith}
subjects:
  -
    kind: ServiceAccount
    name: trilith-operator
    namespace: trilith-system
---
# Source: trilith/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: trilith-leader
  namespace: trilith-system
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    helm.sh/chart: trilith-0.1.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: trilith-leader}
subjects:
  -
    kind: ServiceAccount
    name: trilith-operator
    namespace: trilith-system
---
# Source: trilith/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: trilith
  namespace: trilith-system
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: trilith
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trilith-operator
    app.kubernetes.io/version: 0.1.0
    helm.sh/chart: trilith-0.1.0
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: trilith-operator
      app.kubernetes.io/instance: trilith
  template:
    metadata:
      labels:
        app.kubernetes.io/component: operator
        app.kubernetes.io/instance: trilith
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: trilith-operator
        app.kubernetes.io/version: 0.1.0
        helm.sh/chart: trilith-0.1.0
    spec:
      serviceAccountName: trilith-operator
      automountServiceAccountToken: true
      imagePullSecrets:
        - name: registry
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: operator
          image: registry.example.com/trilith/trilith-operator:1.2.3
          imagePullPolicy: IfNotPresent
          args: [run]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: TRILITH_OPERATOR_HTTP, value: "[::]:8080"}
            - {name: TRILITH_OPERATOR_LEASE, value: trilith-operator}
            - {name: TRILITH_OPERATOR_NAMESPACES, value: "orders,carts"}
            - {name: TRILITH_OPERATOR_NODE_IMAGE, value: "registry.example.com/trilith/trilith-node:1.2.3"}
            - {name: TRILITH_OPERATOR_LOG_LEVEL, value: "info"}
            - {name: TRILITH_OPERATOR_LOG_FORMAT, value: "json"}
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
            limits:
              memory: 256Mi
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: trilith-operator
              app.kubernetes.io/instance: trilith
