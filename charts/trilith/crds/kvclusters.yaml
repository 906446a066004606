# Generated from the types in crds/src: UPDATE_CRDS=1 cargo test --workspace --test generated
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kvclusters.kv.trilith.dev
spec:
  group: kv.trilith.dev
  names:
    categories:
    - all
    - trilith
    kind: KVCluster
    plural: kvclusters
    shortNames:
    - kvc
    singular: kvcluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Ready nodes and declared nodes.
      jsonPath: .status.readyNodes
      name: Ready
      type: string
    - description: 'The largest failure after which all partitions stay available: Zone, Machine or Nothing.'
      jsonPath: .status.survives
      name: Survives
      type: string
    - description: The version that all nodes run. During an update, the previous version.
      jsonPath: .status.version
      name: Version
      type: string
    - description: Whether replicas and leaders are balanced across nodes.
      jsonPath: .status.conditions[?(@.type=="Balanced")].status
      name: Balanced
      type: string
    - description: The current operation or problem.
      jsonPath: .status.summary
      name: Status
      type: string
    - description: The image that all nodes run. During an update, the previous image.
      jsonPath: .status.currentImage
      name: Image
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: A cluster of storage nodes for replicated key-value tables.
        properties:
          metadata:
            properties:
              name:
                maxLength: 43
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                type: string
            type: object
          spec:
            description: The desired state of a cluster.
            properties:
              backup:
                description: 'Backups of the cluster. A cluster without tables first restores the newest data of its namespace and name, if the store has any. It is not Ready until then. Default: none.'
                properties:
                  credentials:
                    description: 'The Secret with the credentials of the store, such as aws_access_key_id and aws_secret_access_key, and optionally with encryption_key, which encrypts the backups. Changed values apply without a restart. Default: the identity of the ServiceAccount.'
                    maxLength: 253
                    minLength: 1
                    type: string
                  keep:
                    description: 'Which backups are kept, such as last=7,weekly=4,monthly=12. The others are deleted after the next successful backup. Default: all are kept.'
                    maxLength: 256
                    minLength: 1
                    type: string
                  schedule:
                    description: 'When backups start: the five fields of cron, and optionally a time zone, such as 0 3 * * * Europe/Berlin. Default: only on request.'
                    maxLength: 256
                    minLength: 1
                    type: string
                  store:
                    description: The URL of the store, such as s3://company/backups?region=eu-central-1, gs://BUCKET/FOLDER or az://CONTAINER/FOLDER.
                    maxLength: 1024
                    pattern: ^(file|s3|gs|az|abfss)://[^\s#]+$
                    type: string
                  testSchedule:
                    description: 'When the newest backup is tested by restoring it, in the format of schedule. Default: only on request.'
                    maxLength: 256
                    minLength: 1
                    type: string
                required:
                - store
                type: object
              claimRetention:
                default:
                  whenDeleted: Retain
                  whenScaled: Delete
                description: What happens to the volume claims of removed nodes.
                properties:
                  whenDeleted:
                    default: Retain
                    description: 'For all nodes when the KVCluster is deleted: Retain or Delete. With Retain, a new KVCluster of the same name uses the existing data.'
                    enum:
                    - Retain
                    - Delete
                    type: string
                  whenScaled:
                    default: Delete
                    description: 'For nodes that were removed after all their replicas had moved, in a scale-down or a replacement: Delete or Retain. A kept claim is never used again.'
                    enum:
                    - Retain
                    - Delete
                    type: string
                type: object
              config:
                additionalProperties:
                  description: IntOrString is a type that can hold an int32 or a string.  When used in JSON or YAML marshalling and unmarshalling, it produces or consumes the inner type.  This allows you to have, for example, a JSON field that can accept a name or number.
                  x-kubernetes-int-or-string: true
                description: 'Settings of the storage nodes by name, such as compression: zstd. If a node cannot apply a changed setting at runtime, the nodes are restarted one at a time.'
                maxProperties: 64
                type: object
                x-kubernetes-validations:
                - message: data, name, zone, host, join, port_offset, exit_with_parent, backup_name, listen_* and advertise_* are set by the operator; for the store, credentials, schedules and retention of backups use spec.backup, for certificates, encryption_key, security and plaintext_clients spec.security, for rebalance and snapshot_bytes_per_second spec.rebalance
                  rule: self.all(k, !(k in ['data', 'name', 'zone', 'host', 'join', 'port_offset', 'exit_with_parent', 'backup_name', 'backup_store', 'backup_credentials', 'backup_schedule', 'backup_keep', 'backup_test_schedule', 'certificates', 'encryption_key', 'security', 'plaintext_clients', 'snapshot_bytes_per_second', 'rebalance']) && !k.startsWith('listen_') && !k.startsWith('advertise_'))
              hibernate:
                default: Disabled
                description: Enabled stops all pods and keeps all volume claims. Disabled starts the pods again. The declared pools do not change.
                enum:
                - Enabled
                - Disabled
                type: string
              image:
                description: 'The full image reference to run instead of a version: registry, repository and tag or digest.'
                maxLength: 512
                minLength: 1
                pattern: ^[^\s]+$
                type: string
              imagePullPolicy:
                default: IfNotPresent
                description: 'The image pull policy: Always, IfNotPresent or Never.'
                enum:
                - Always
                - IfNotPresent
                - Never
                type: string
              imagePullSecrets:
                description: Secrets in this namespace for pulling images.
                items:
                  description: LocalObjectReference contains enough information to let you locate the referenced object inside the same namespace.
                  properties:
                    name:
                      description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-type: atomic
              inheritedMetadata:
                description: Labels and annotations for all objects that the operator creates for this cluster, including pods, volume claims and the Secrets of users. A change also applies to existing objects, and restarts no nodes.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Further annotations. Those that the operator sets or reads are reserved.
                    maxProperties: 32
                    type: object
                  labels:
                    additionalProperties:
                      type: string
                    description: Further labels. Those that the operator sets or reads are reserved.
                    maxProperties: 32
                    type: object
                type: object
              listeners:
                default:
                  redis: Disabled
                  redisCluster: Disabled
                  service:
                    ipFamilyPolicy: PreferDualStack
                    type: ClusterIP
                  text: Disabled
                description: Listeners for clients, and their Service.
                properties:
                  alternativeNames:
                    description: Further DNS names and IP addresses that clients connect to, such as kv.example.com or *.example.com. The operator adds them to the certificate that it issues, which also has the address of the load balancer. DNS names are also added to the setting allowed_hosts, so a change of them restarts the nodes, one at a time.
                    items:
                      maxLength: 253
                      minLength: 1
                      pattern: ^((\*\.)?[-.a-z0-9]+|[.a-f0-9]*:[.a-f0-9]*:[:.a-f0-9]*)$
                      type: string
                    maxItems: 64
                    type: array
                    x-kubernetes-list-type: set
                  redis:
                    default: Disabled
                    description: Enabled opens port 6379 for Redis clients. Any node serves any key.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  redisCluster:
                    default: Disabled
                    description: Enabled opens port 6380 for Redis clients in cluster mode. They are redirected to the leader of a key's partition, and can only use the table named default.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  service:
                    default:
                      ipFamilyPolicy: PreferDualStack
                      type: ClusterIP
                    description: The Service for client connections. It has the name of the cluster.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations of the Service, for example to choose the type of a cloud load balancer.
                        maxProperties: 32
                        type: object
                      externalTrafficPolicy:
                        description: 'How external traffic is routed: Cluster sends it to any node, Local only to nodes on the machine that received it.'
                        enum:
                        - Cluster
                        - Local
                        type: string
                      ipFamilyPolicy:
                        default: PreferDualStack
                        description: 'The IP families of the Service: PreferDualStack, SingleStack or RequireDualStack.'
                        enum:
                        - PreferDualStack
                        - SingleStack
                        - RequireDualStack
                        type: string
                      loadBalancerClass:
                        description: The load balancer class of the Service.
                        maxLength: 253
                        minLength: 1
                        type: string
                      loadBalancerSourceRanges:
                        description: Networks that may connect through the load balancer, such as 10.0.0.0/8.
                        items:
                          type: string
                        maxItems: 64
                        type: array
                        x-kubernetes-list-type: atomic
                      type:
                        default: ClusterIP
                        description: 'The type of the Service: ClusterIP, NodePort or LoadBalancer.'
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                  text:
                    default: Disabled
                    description: Enabled opens port 7403 for the text protocol.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                type: object
              monitoring:
                default:
                  interval: 30s
                  serviceMonitor: Disabled
                description: How metrics are collected.
                properties:
                  interval:
                    default: 30s
                    description: The scrape interval.
                    maxLength: 24
                    pattern: ^([0-9]{1,9}(ms|s|m|h|d))+$
                    type: string
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels of the ServiceMonitor, for the selector of a Prometheus.
                    maxProperties: 32
                    type: object
                  serviceMonitor:
                    default: Disabled
                    description: Enabled creates a ServiceMonitor for the Prometheus operator, once its CustomResourceDefinition is installed.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                type: object
              networkPolicy:
                default:
                  mode: Disabled
                description: Which peers may connect to the nodes.
                properties:
                  clients:
                    description: 'Peers that may connect to the client ports. Default: all pods in this namespace.'
                    items:
                      description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                      properties:
                        ipBlock:
                          description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                          properties:
                            cidr:
                              description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                              type: string
                            except:
                              description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                              items:
                                type: string
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: |-
                            namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                            If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                          properties:
                            matchExpressions:
                              description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                              items:
                                description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                              type: object
                          type: object
                        podSelector:
                          description: |-
                            podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                            If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
                          properties:
                            matchExpressions:
                              description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                              items:
                                description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                              type: object
                          type: object
                      type: object
                    maxItems: 32
                    type: array
                    x-kubernetes-list-type: atomic
                  collectors:
                    description: 'Peers that may collect metrics if monitoring.serviceMonitor is Enabled. Metrics and the REST API share a port, so these peers have full access to the data. Default: Prometheus pods of the Prometheus operator, in any namespace.'
                    items:
                      description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                      properties:
                        ipBlock:
                          description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                          properties:
                            cidr:
                              description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                              type: string
                            except:
                              description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                              items:
                                type: string
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: |-
                            namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                            If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                          properties:
                            matchExpressions:
                              description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                              items:
                                description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                              type: object
                          type: object
                        podSelector:
                          description: |-
                            podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                            If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
                          properties:
                            matchExpressions:
                              description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                              items:
                                description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                              type: object
                          type: object
                      type: object
                    maxItems: 32
                    type: array
                    x-kubernetes-list-type: atomic
                  mode:
                    default: Disabled
                    description: Enabled creates a NetworkPolicy that admits only nodes, the operator and the peers in clients and collectors. The network plugin must support it.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                type: object
              podDisruptionBudget:
                default: Enabled
                description: Enabled creates a PodDisruptionBudget that lets Kubernetes evict at most one node at a time, and none while a partition would lose its quorum. With local volumes, an eviction needs a cordon, and waits until the replicas have moved. A single node with a network volume has no budget.
                enum:
                - Enabled
                - Disabled
                type: string
              pools:
                description: Pools of storage nodes with the same configuration. A pool that is removed from this list is drained before its pods are deleted.
                items:
                  description: A pool of storage nodes with the same configuration. A cluster has one pool, or one for each zone or type of machine.
                  properties:
                    env:
                      description: Further environment variables of the node's container. For settings of the node, use the cluster's config.
                      items:
                        description: EnvVar represents an environment variable present in a Container.
                        properties:
                          name:
                            description: Name of the environment variable. May consist of any printable ASCII characters except '='.
                            type: string
                          value:
                            description: 'Variable references $(VAR_NAME) are expanded using the previously defined environment variables in the container and any service environment variables. If a variable cannot be resolved, the reference in the input string will be unchanged. Double $$ are reduced to a single $, which allows for escaping the $(VAR_NAME) syntax: i.e. "$$(VAR_NAME)" will produce the string literal "$(VAR_NAME)". Escaped references will never be expanded, regardless of whether the variable exists or not. Defaults to "".'
                            type: string
                          valueFrom:
                            description: Source for the environment variable's value. Cannot be used if value is not empty.
                            properties:
                              configMapKeyRef:
                                description: Selects a key of a ConfigMap.
                                properties:
                                  key:
                                    description: The key to select.
                                    type: string
                                  name:
                                    description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                                    type: string
                                  optional:
                                    description: Specify whether the ConfigMap or its key must be defined
                                    type: boolean
                                required:
                                - key
                                - name
                                type: object
                              fieldRef:
                                description: 'Selects a field of the pod: supports metadata.name, metadata.namespace, `metadata.labels[''<KEY>'']`, `metadata.annotations[''<KEY>'']`, spec.nodeName, spec.serviceAccountName, status.hostIP, status.podIP, status.podIPs.'
                                properties:
                                  apiVersion:
                                    description: Version of the schema the FieldPath is written in terms of, defaults to "v1".
                                    type: string
                                  fieldPath:
                                    description: Path of the field to select in the specified API version.
                                    type: string
                                required:
                                - fieldPath
                                type: object
                              fileKeyRef:
                                description: FileKeyRef selects a key of the env file. Requires the EnvFiles feature gate to be enabled.
                                properties:
                                  key:
                                    description: The key within the env file. An invalid key will prevent the pod from starting. The keys defined within a source may consist of any printable ASCII characters except '='. During Alpha stage of the EnvFiles feature gate, the key size is limited to 128 characters.
                                    type: string
                                  optional:
                                    description: |-
                                      Specify whether the file or its key must be defined. If the file or key does not exist, then the env var is not published. If optional is set to true and the specified key does not exist, the environment variable will not be set in the Pod's containers.

                                      If optional is set to false and the specified key does not exist, an error will be returned during Pod creation.
                                    type: boolean
                                  path:
                                    description: The path within the volume from which to select the file. Must be relative and may not contain the '..' path or start with '..'.
                                    type: string
                                  volumeName:
                                    description: The name of the volume mount containing the env file.
                                    type: string
                                required:
                                - key
                                - path
                                - volumeName
                                type: object
                              resourceFieldRef:
                                description: 'Selects a resource of the container: only resources limits and requests (limits.cpu, limits.memory, limits.ephemeral-storage, requests.cpu, requests.memory and requests.ephemeral-storage) are currently supported.'
                                properties:
                                  containerName:
                                    description: 'Container name: required for volumes, optional for env vars'
                                    type: string
                                  divisor:
                                    description: Specifies the output format of the exposed resources, defaults to "1"
                                    x-kubernetes-int-or-string: true
                                  resource:
                                    description: 'Required: resource to select'
                                    type: string
                                required:
                                - resource
                                type: object
                              secretKeyRef:
                                description: Selects a key of a secret in the pod's namespace
                                properties:
                                  key:
                                    description: The key of the secret to select from.  Must be a valid secret key.
                                    type: string
                                  name:
                                    description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                                    type: string
                                  optional:
                                    description: Specify whether the Secret or its key must be defined
                                    type: boolean
                                required:
                                - key
                                - name
                                type: object
                            type: object
                        required:
                        - name
                        type: object
                      maxItems: 32
                      type: array
                      x-kubernetes-list-map-keys:
                      - name
                      x-kubernetes-list-type: map
                      x-kubernetes-validations:
                      - message: 'POD_NAME and TRILITH_* are set by the operator: for settings of the node, use config'
                        rule: self.all(e, !e.name.startsWith('TRILITH_') && e.name != 'POD_NAME')
                    name:
                      description: The name of the pool. Pod names consist of the cluster, the pool and a number. The names of cluster and pool have at most 45 characters together.
                      maxLength: 20
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    podTemplate:
                      description: 'What is added to the pods: labels, scheduling constraints, sidecars, volumes and a security context.'
                      properties:
                        metadata:
                          description: Further labels and annotations of the pods.
                          properties:
                            annotations:
                              additionalProperties:
                                type: string
                              description: Further annotations. Annotations of kv.trilith.dev are reserved for the operator.
                              maxProperties: 32
                              type: object
                              x-kubernetes-validations:
                              - message: annotations of kv.trilith.dev/ are set by the operator
                                rule: self.all(k, !k.startsWith('kv.trilith.dev/'))
                            labels:
                              additionalProperties:
                                type: string
                              description: Further labels. Labels of app.kubernetes.io and kv.trilith.dev are reserved for the operator.
                              maxProperties: 32
                              type: object
                              x-kubernetes-validations:
                              - message: labels of app.kubernetes.io/ and kv.trilith.dev/ are set by the operator
                                rule: self.all(k, !k.startsWith('app.kubernetes.io/') && !k.startsWith('kv.trilith.dev/'))
                          type: object
                        spec:
                          description: Further fields of the pods, as in a Deployment. The operator sets all fields that are not listed here.
                          properties:
                            affinity:
                              description: Further scheduling constraints.
                              properties:
                                nodeAffinity:
                                  properties:
                                    preferredDuringSchedulingIgnoredDuringExecution:
                                      items:
                                        properties:
                                          preference:
                                            properties:
                                              matchExpressions:
                                                items:
                                                  properties:
                                                    key:
                                                      type: string
                                                    operator:
                                                      type: string
                                                    values:
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                              matchFields:
                                                items:
                                                  properties:
                                                    key:
                                                      type: string
                                                    operator:
                                                      type: string
                                                    values:
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                            type: object
                                          weight:
                                            format: int32
                                            maximum: 2147483647.0
                                            minimum: -2147483647.0
                                            type: integer
                                        required:
                                        - preference
                                        - weight
                                        type: object
                                      type: array
                                    requiredDuringSchedulingIgnoredDuringExecution:
                                      properties:
                                        nodeSelectorTerms:
                                          items:
                                            properties:
                                              matchExpressions:
                                                items:
                                                  properties:
                                                    key:
                                                      type: string
                                                    operator:
                                                      type: string
                                                    values:
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                              matchFields:
                                                items:
                                                  properties:
                                                    key:
                                                      type: string
                                                    operator:
                                                      type: string
                                                    values:
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                            type: object
                                          type: array
                                      required:
                                      - nodeSelectorTerms
                                      type: object
                                  type: object
                                podAffinity:
                                  properties:
                                    preferredDuringSchedulingIgnoredDuringExecution:
                                      items:
                                        properties:
                                          podAffinityTerm:
                                            properties:
                                              labelSelector:
                                                properties:
                                                  matchExpressions:
                                                    items:
                                                      properties:
                                                        key:
                                                          type: string
                                                        operator:
                                                          type: string
                                                        values:
                                                          items:
                                                            type: string
                                                          type: array
                                                      required:
                                                      - key
                                                      - operator
                                                      type: object
                                                    type: array
                                                  matchLabels:
                                                    additionalProperties:
                                                      type: string
                                                    type: object
                                                type: object
                                              matchLabelKeys:
                                                items:
                                                  type: string
                                                type: array
                                              mismatchLabelKeys:
                                                items:
                                                  type: string
                                                type: array
                                              namespaceSelector:
                                                properties:
                                                  matchExpressions:
                                                    items:
                                                      properties:
                                                        key:
                                                          type: string
                                                        operator:
                                                          type: string
                                                        values:
                                                          items:
                                                            type: string
                                                          type: array
                                                      required:
                                                      - key
                                                      - operator
                                                      type: object
                                                    type: array
                                                  matchLabels:
                                                    additionalProperties:
                                                      type: string
                                                    type: object
                                                type: object
                                              namespaces:
                                                items:
                                                  type: string
                                                type: array
                                              topologyKey:
                                                type: string
                                            required:
                                            - topologyKey
                                            type: object
                                          weight:
                                            format: int32
                                            maximum: 2147483647.0
                                            minimum: -2147483647.0
                                            type: integer
                                        required:
                                        - podAffinityTerm
                                        - weight
                                        type: object
                                      type: array
                                    requiredDuringSchedulingIgnoredDuringExecution:
                                      items:
                                        properties:
                                          labelSelector:
                                            properties:
                                              matchExpressions:
                                                items:
                                                  properties:
                                                    key:
                                                      type: string
                                                    operator:
                                                      type: string
                                                    values:
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                              matchLabels:
                                                additionalProperties:
                                                  type: string
                                                type: object
                                            type: object
                                          matchLabelKeys:
                                            items:
                                              type: string
                                            type: array
                                          mismatchLabelKeys:
                                            items:
                                              type: string
                                            type: array
                                          namespaceSelector:
                                            properties:
                                              matchExpressions:
                                                items:
                                                  properties:
                                                    key:
                                                      type: string
                                                    operator:
                                                      type: string
                                                    values:
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                              matchLabels:
                                                additionalProperties:
                                                  type: string
                                                type: object
                                            type: object
                                          namespaces:
                                            items:
                                              type: string
                                            type: array
                                          topologyKey:
                                            type: string
                                        required:
                                        - topologyKey
                                        type: object
                                      type: array
                                  type: object
                                podAntiAffinity:
                                  properties:
                                    preferredDuringSchedulingIgnoredDuringExecution:
                                      items:
                                        properties:
                                          podAffinityTerm:
                                            properties:
                                              labelSelector:
                                                properties:
                                                  matchExpressions:
                                                    items:
                                                      properties:
                                                        key:
                                                          type: string
                                                        operator:
                                                          type: string
                                                        values:
                                                          items:
                                                            type: string
                                                          type: array
                                                      required:
                                                      - key
                                                      - operator
                                                      type: object
                                                    type: array
                                                  matchLabels:
                                                    additionalProperties:
                                                      type: string
                                                    type: object
                                                type: object
                                              matchLabelKeys:
                                                items:
                                                  type: string
                                                type: array
                                              mismatchLabelKeys:
                                                items:
                                                  type: string
                                                type: array
                                              namespaceSelector:
                                                properties:
                                                  matchExpressions:
                                                    items:
                                                      properties:
                                                        key:
                                                          type: string
                                                        operator:
                                                          type: string
                                                        values:
                                                          items:
                                                            type: string
                                                          type: array
                                                      required:
                                                      - key
                                                      - operator
                                                      type: object
                                                    type: array
                                                  matchLabels:
                                                    additionalProperties:
                                                      type: string
                                                    type: object
                                                type: object
                                              namespaces:
                                                items:
                                                  type: string
                                                type: array
                                              topologyKey:
                                                type: string
                                            required:
                                            - topologyKey
                                            type: object
                                          weight:
                                            format: int32
                                            maximum: 2147483647.0
                                            minimum: -2147483647.0
                                            type: integer
                                        required:
                                        - podAffinityTerm
                                        - weight
                                        type: object
                                      type: array
                                    requiredDuringSchedulingIgnoredDuringExecution:
                                      items:
                                        properties:
                                          labelSelector:
                                            properties:
                                              matchExpressions:
                                                items:
                                                  properties:
                                                    key:
                                                      type: string
                                                    operator:
                                                      type: string
                                                    values:
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                              matchLabels:
                                                additionalProperties:
                                                  type: string
                                                type: object
                                            type: object
                                          matchLabelKeys:
                                            items:
                                              type: string
                                            type: array
                                          mismatchLabelKeys:
                                            items:
                                              type: string
                                            type: array
                                          namespaceSelector:
                                            properties:
                                              matchExpressions:
                                                items:
                                                  properties:
                                                    key:
                                                      type: string
                                                    operator:
                                                      type: string
                                                    values:
                                                      items:
                                                        type: string
                                                      type: array
                                                  required:
                                                  - key
                                                  - operator
                                                  type: object
                                                type: array
                                              matchLabels:
                                                additionalProperties:
                                                  type: string
                                                type: object
                                            type: object
                                          namespaces:
                                            items:
                                              type: string
                                            type: array
                                          topologyKey:
                                            type: string
                                        required:
                                        - topologyKey
                                        type: object
                                      type: array
                                  type: object
                              type: object
                            containers:
                              description: Further containers, such as sidecars. The container of the node is configured by the fields of the pool. Without a security context, they have no capabilities and cannot escalate privileges.
                              items:
                                properties:
                                  args:
                                    items:
                                      type: string
                                    type: array
                                  command:
                                    items:
                                      type: string
                                    type: array
                                  env:
                                    items:
                                      properties:
                                        name:
                                          type: string
                                        value:
                                          type: string
                                        valueFrom:
                                          properties:
                                            configMapKeyRef:
                                              properties:
                                                key:
                                                  type: string
                                                name:
                                                  type: string
                                                optional:
                                                  type: boolean
                                              required:
                                              - key
                                              - name
                                              type: object
                                            fieldRef:
                                              properties:
                                                apiVersion:
                                                  type: string
                                                fieldPath:
                                                  type: string
                                              required:
                                              - fieldPath
                                              type: object
                                            fileKeyRef:
                                              properties:
                                                key:
                                                  type: string
                                                optional:
                                                  type: boolean
                                                path:
                                                  type: string
                                                volumeName:
                                                  type: string
                                              required:
                                              - key
                                              - path
                                              - volumeName
                                              type: object
                                            resourceFieldRef:
                                              properties:
                                                containerName:
                                                  type: string
                                                divisor:
                                                  x-kubernetes-int-or-string: true
                                                resource:
                                                  type: string
                                              required:
                                              - resource
                                              type: object
                                            secretKeyRef:
                                              properties:
                                                key:
                                                  type: string
                                                name:
                                                  type: string
                                                optional:
                                                  type: boolean
                                              required:
                                              - key
                                              - name
                                              type: object
                                          type: object
                                      required:
                                      - name
                                      type: object
                                    type: array
                                  envFrom:
                                    items:
                                      properties:
                                        configMapRef:
                                          properties:
                                            name:
                                              type: string
                                            optional:
                                              type: boolean
                                          required:
                                          - name
                                          type: object
                                        prefix:
                                          type: string
                                        secretRef:
                                          properties:
                                            name:
                                              type: string
                                            optional:
                                              type: boolean
                                          required:
                                          - name
                                          type: object
                                      type: object
                                    type: array
                                  image:
                                    type: string
                                  imagePullPolicy:
                                    type: string
                                  lifecycle:
                                    properties:
                                      postStart:
                                        properties:
                                          exec:
                                            properties:
                                              command:
                                                items:
                                                  type: string
                                                type: array
                                            type: object
                                          httpGet:
                                            properties:
                                              host:
                                                type: string
                                              httpHeaders:
                                                items:
                                                  properties:
                                                    name:
                                                      type: string
                                                    value:
                                                      type: string
                                                  required:
                                                  - name
                                                  - value
                                                  type: object
                                                type: array
                                              path:
                                                type: string
                                              port:
                                                maximum: 65535.0
                                                minimum: 1.0
                                                x-kubernetes-int-or-string: true
                                              scheme:
                                                type: string
                                            required:
                                            - port
                                            type: object
                                          sleep:
                                            properties:
                                              seconds:
                                                format: int64
                                                maximum: 9007199254740992.0
                                                minimum: -9007199254740992.0
                                                type: integer
                                            required:
                                            - seconds
                                            type: object
                                          tcpSocket:
                                            properties:
                                              host:
                                                type: string
                                              port:
                                                maximum: 65535.0
                                                minimum: 1.0
                                                x-kubernetes-int-or-string: true
                                            required:
                                            - port
                                            type: object
                                        type: object
                                      preStop:
                                        properties:
                                          exec:
                                            properties:
                                              command:
                                                items:
                                                  type: string
                                                type: array
                                            type: object
                                          httpGet:
                                            properties:
                                              host:
                                                type: string
                                              httpHeaders:
                                                items:
                                                  properties:
                                                    name:
                                                      type: string
                                                    value:
                                                      type: string
                                                  required:
                                                  - name
                                                  - value
                                                  type: object
                                                type: array
                                              path:
                                                type: string
                                              port:
                                                maximum: 65535.0
                                                minimum: 1.0
                                                x-kubernetes-int-or-string: true
                                              scheme:
                                                type: string
                                            required:
                                            - port
                                            type: object
                                          sleep:
                                            properties:
                                              seconds:
                                                format: int64
                                                maximum: 9007199254740992.0
                                                minimum: -9007199254740992.0
                                                type: integer
                                            required:
                                            - seconds
                                            type: object
                                          tcpSocket:
                                            properties:
                                              host:
                                                type: string
                                              port:
                                                maximum: 65535.0
                                                minimum: 1.0
                                                x-kubernetes-int-or-string: true
                                            required:
                                            - port
                                            type: object
                                        type: object
                                      stopSignal:
                                        type: string
                                    type: object
                                  livenessProbe:
                                    properties:
                                      exec:
                                        properties:
                                          command:
                                            items:
                                              type: string
                                            type: array
                                        type: object
                                      failureThreshold:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      grpc:
                                        properties:
                                          port:
                                            format: int32
                                            maximum: 65535.0
                                            minimum: 1.0
                                            type: integer
                                          service:
                                            type: string
                                        required:
                                        - port
                                        type: object
                                      httpGet:
                                        properties:
                                          host:
                                            type: string
                                          httpHeaders:
                                            items:
                                              properties:
                                                name:
                                                  type: string
                                                value:
                                                  type: string
                                              required:
                                              - name
                                              - value
                                              type: object
                                            type: array
                                          path:
                                            type: string
                                          port:
                                            maximum: 65535.0
                                            minimum: 1.0
                                            x-kubernetes-int-or-string: true
                                          scheme:
                                            type: string
                                        required:
                                        - port
                                        type: object
                                      initialDelaySeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      periodSeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      successThreshold:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      tcpSocket:
                                        properties:
                                          host:
                                            type: string
                                          port:
                                            maximum: 65535.0
                                            minimum: 1.0
                                            x-kubernetes-int-or-string: true
                                        required:
                                        - port
                                        type: object
                                      terminationGracePeriodSeconds:
                                        format: int64
                                        maximum: 9007199254740992.0
                                        minimum: -9007199254740992.0
                                        type: integer
                                      timeoutSeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                    type: object
                                  name:
                                    type: string
                                  ports:
                                    items:
                                      properties:
                                        containerPort:
                                          format: int32
                                          maximum: 2147483647.0
                                          minimum: -2147483647.0
                                          type: integer
                                        hostIP:
                                          type: string
                                        hostPort:
                                          format: int32
                                          maximum: 2147483647.0
                                          minimum: -2147483647.0
                                          type: integer
                                        name:
                                          type: string
                                        protocol:
                                          type: string
                                      required:
                                      - containerPort
                                      type: object
                                    type: array
                                  readinessProbe:
                                    properties:
                                      exec:
                                        properties:
                                          command:
                                            items:
                                              type: string
                                            type: array
                                        type: object
                                      failureThreshold:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      grpc:
                                        properties:
                                          port:
                                            format: int32
                                            maximum: 65535.0
                                            minimum: 1.0
                                            type: integer
                                          service:
                                            type: string
                                        required:
                                        - port
                                        type: object
                                      httpGet:
                                        properties:
                                          host:
                                            type: string
                                          httpHeaders:
                                            items:
                                              properties:
                                                name:
                                                  type: string
                                                value:
                                                  type: string
                                              required:
                                              - name
                                              - value
                                              type: object
                                            type: array
                                          path:
                                            type: string
                                          port:
                                            maximum: 65535.0
                                            minimum: 1.0
                                            x-kubernetes-int-or-string: true
                                          scheme:
                                            type: string
                                        required:
                                        - port
                                        type: object
                                      initialDelaySeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      periodSeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      successThreshold:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      tcpSocket:
                                        properties:
                                          host:
                                            type: string
                                          port:
                                            maximum: 65535.0
                                            minimum: 1.0
                                            x-kubernetes-int-or-string: true
                                        required:
                                        - port
                                        type: object
                                      terminationGracePeriodSeconds:
                                        format: int64
                                        maximum: 9007199254740992.0
                                        minimum: -9007199254740992.0
                                        type: integer
                                      timeoutSeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                    type: object
                                  resizePolicy:
                                    items:
                                      properties:
                                        resourceName:
                                          type: string
                                        restartPolicy:
                                          type: string
                                      required:
                                      - resourceName
                                      - restartPolicy
                                      type: object
                                    type: array
                                  resources:
                                    properties:
                                      claims:
                                        items:
                                          properties:
                                            name:
                                              type: string
                                            request:
                                              type: string
                                          required:
                                          - name
                                          type: object
                                        type: array
                                      limits:
                                        additionalProperties:
                                          x-kubernetes-int-or-string: true
                                        type: object
                                      requests:
                                        additionalProperties:
                                          x-kubernetes-int-or-string: true
                                        type: object
                                    type: object
                                  restartPolicy:
                                    type: string
                                  restartPolicyRules:
                                    items:
                                      properties:
                                        action:
                                          type: string
                                        exitCodes:
                                          properties:
                                            operator:
                                              type: string
                                            values:
                                              items:
                                                format: int32
                                                maximum: 2147483647.0
                                                minimum: -2147483647.0
                                                type: integer
                                              type: array
                                          required:
                                          - operator
                                          type: object
                                      required:
                                      - action
                                      type: object
                                    type: array
                                  securityContext:
                                    properties:
                                      allowPrivilegeEscalation:
                                        type: boolean
                                      appArmorProfile:
                                        properties:
                                          localhostProfile:
                                            type: string
                                          type:
                                            type: string
                                        required:
                                        - type
                                        type: object
                                      capabilities:
                                        properties:
                                          add:
                                            items:
                                              type: string
                                            type: array
                                          drop:
                                            items:
                                              type: string
                                            type: array
                                        type: object
                                      privileged:
                                        type: boolean
                                      procMount:
                                        type: string
                                      readOnlyRootFilesystem:
                                        type: boolean
                                      runAsGroup:
                                        format: int64
                                        maximum: 9007199254740992.0
                                        minimum: -9007199254740992.0
                                        type: integer
                                      runAsNonRoot:
                                        type: boolean
                                      runAsUser:
                                        format: int64
                                        maximum: 9007199254740992.0
                                        minimum: -9007199254740992.0
                                        type: integer
                                      seLinuxOptions:
                                        properties:
                                          level:
                                            type: string
                                          role:
                                            type: string
                                          type:
                                            type: string
                                          user:
                                            type: string
                                        type: object
                                      seccompProfile:
                                        properties:
                                          localhostProfile:
                                            type: string
                                          type:
                                            type: string
                                        required:
                                        - type
                                        type: object
                                      windowsOptions:
                                        properties:
                                          gmsaCredentialSpec:
                                            type: string
                                          gmsaCredentialSpecName:
                                            type: string
                                          hostProcess:
                                            type: boolean
                                          runAsUserName:
                                            type: string
                                        type: object
                                    type: object
                                  startupProbe:
                                    properties:
                                      exec:
                                        properties:
                                          command:
                                            items:
                                              type: string
                                            type: array
                                        type: object
                                      failureThreshold:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      grpc:
                                        properties:
                                          port:
                                            format: int32
                                            maximum: 65535.0
                                            minimum: 1.0
                                            type: integer
                                          service:
                                            type: string
                                        required:
                                        - port
                                        type: object
                                      httpGet:
                                        properties:
                                          host:
                                            type: string
                                          httpHeaders:
                                            items:
                                              properties:
                                                name:
                                                  type: string
                                                value:
                                                  type: string
                                              required:
                                              - name
                                              - value
                                              type: object
                                            type: array
                                          path:
                                            type: string
                                          port:
                                            maximum: 65535.0
                                            minimum: 1.0
                                            x-kubernetes-int-or-string: true
                                          scheme:
                                            type: string
                                        required:
                                        - port
                                        type: object
                                      initialDelaySeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      periodSeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      successThreshold:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      tcpSocket:
                                        properties:
                                          host:
                                            type: string
                                          port:
                                            maximum: 65535.0
                                            minimum: 1.0
                                            x-kubernetes-int-or-string: true
                                        required:
                                        - port
                                        type: object
                                      terminationGracePeriodSeconds:
                                        format: int64
                                        maximum: 9007199254740992.0
                                        minimum: -9007199254740992.0
                                        type: integer
                                      timeoutSeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                    type: object
                                  stdin:
                                    type: boolean
                                  stdinOnce:
                                    type: boolean
                                  terminationMessagePath:
                                    type: string
                                  terminationMessagePolicy:
                                    type: string
                                  tty:
                                    type: boolean
                                  volumeDevices:
                                    items:
                                      properties:
                                        devicePath:
                                          type: string
                                        name:
                                          type: string
                                      required:
                                      - devicePath
                                      - name
                                      type: object
                                    type: array
                                  volumeMounts:
                                    items:
                                      properties:
                                        mountPath:
                                          type: string
                                        mountPropagation:
                                          type: string
                                        name:
                                          type: string
                                        readOnly:
                                          type: boolean
                                        recursiveReadOnly:
                                          type: string
                                        subPath:
                                          type: string
                                        subPathExpr:
                                          type: string
                                      required:
                                      - mountPath
                                      - name
                                      type: object
                                    type: array
                                  workingDir:
                                    type: string
                                required:
                                - name
                                type: object
                              maxItems: 32
                              type: array
                              x-kubernetes-validations:
                              - message: 'node is reserved for the operator: choose another name'
                                rule: self.all(e, e.name != 'node')
                            dnsConfig:
                              description: DNS settings in addition to those of the Kubernetes cluster.
                              properties:
                                nameservers:
                                  items:
                                    type: string
                                  type: array
                                options:
                                  items:
                                    properties:
                                      name:
                                        type: string
                                      value:
                                        type: string
                                    type: object
                                  type: array
                                searches:
                                  items:
                                    type: string
                                  type: array
                              type: object
                            hostAliases:
                              description: Further host names for /etc/hosts.
                              items:
                                properties:
                                  hostnames:
                                    items:
                                      type: string
                                    type: array
                                  ip:
                                    type: string
                                required:
                                - ip
                                type: object
                              maxItems: 32
                              type: array
                            initContainers:
                              description: 'Containers that run before the node starts, or beside it with restartPolicy: Always.'
                              items:
                                properties:
                                  args:
                                    items:
                                      type: string
                                    type: array
                                  command:
                                    items:
                                      type: string
                                    type: array
                                  env:
                                    items:
                                      properties:
                                        name:
                                          type: string
                                        value:
                                          type: string
                                        valueFrom:
                                          properties:
                                            configMapKeyRef:
                                              properties:
                                                key:
                                                  type: string
                                                name:
                                                  type: string
                                                optional:
                                                  type: boolean
                                              required:
                                              - key
                                              - name
                                              type: object
                                            fieldRef:
                                              properties:
                                                apiVersion:
                                                  type: string
                                                fieldPath:
                                                  type: string
                                              required:
                                              - fieldPath
                                              type: object
                                            fileKeyRef:
                                              properties:
                                                key:
                                                  type: string
                                                optional:
                                                  type: boolean
                                                path:
                                                  type: string
                                                volumeName:
                                                  type: string
                                              required:
                                              - key
                                              - path
                                              - volumeName
                                              type: object
                                            resourceFieldRef:
                                              properties:
                                                containerName:
                                                  type: string
                                                divisor:
                                                  x-kubernetes-int-or-string: true
                                                resource:
                                                  type: string
                                              required:
                                              - resource
                                              type: object
                                            secretKeyRef:
                                              properties:
                                                key:
                                                  type: string
                                                name:
                                                  type: string
                                                optional:
                                                  type: boolean
                                              required:
                                              - key
                                              - name
                                              type: object
                                          type: object
                                      required:
                                      - name
                                      type: object
                                    type: array
                                  envFrom:
                                    items:
                                      properties:
                                        configMapRef:
                                          properties:
                                            name:
                                              type: string
                                            optional:
                                              type: boolean
                                          required:
                                          - name
                                          type: object
                                        prefix:
                                          type: string
                                        secretRef:
                                          properties:
                                            name:
                                              type: string
                                            optional:
                                              type: boolean
                                          required:
                                          - name
                                          type: object
                                      type: object
                                    type: array
                                  image:
                                    type: string
                                  imagePullPolicy:
                                    type: string
                                  lifecycle:
                                    properties:
                                      postStart:
                                        properties:
                                          exec:
                                            properties:
                                              command:
                                                items:
                                                  type: string
                                                type: array
                                            type: object
                                          httpGet:
                                            properties:
                                              host:
                                                type: string
                                              httpHeaders:
                                                items:
                                                  properties:
                                                    name:
                                                      type: string
                                                    value:
                                                      type: string
                                                  required:
                                                  - name
                                                  - value
                                                  type: object
                                                type: array
                                              path:
                                                type: string
                                              port:
                                                maximum: 65535.0
                                                minimum: 1.0
                                                x-kubernetes-int-or-string: true
                                              scheme:
                                                type: string
                                            required:
                                            - port
                                            type: object
                                          sleep:
                                            properties:
                                              seconds:
                                                format: int64
                                                maximum: 9007199254740992.0
                                                minimum: -9007199254740992.0
                                                type: integer
                                            required:
                                            - seconds
                                            type: object
                                          tcpSocket:
                                            properties:
                                              host:
                                                type: string
                                              port:
                                                maximum: 65535.0
                                                minimum: 1.0
                                                x-kubernetes-int-or-string: true
                                            required:
                                            - port
                                            type: object
                                        type: object
                                      preStop:
                                        properties:
                                          exec:
                                            properties:
                                              command:
                                                items:
                                                  type: string
                                                type: array
                                            type: object
                                          httpGet:
                                            properties:
                                              host:
                                                type: string
                                              httpHeaders:
                                                items:
                                                  properties:
                                                    name:
                                                      type: string
                                                    value:
                                                      type: string
                                                  required:
                                                  - name
                                                  - value
                                                  type: object
                                                type: array
                                              path:
                                                type: string
                                              port:
                                                maximum: 65535.0
                                                minimum: 1.0
                                                x-kubernetes-int-or-string: true
                                              scheme:
                                                type: string
                                            required:
                                            - port
                                            type: object
                                          sleep:
                                            properties:
                                              seconds:
                                                format: int64
                                                maximum: 9007199254740992.0
                                                minimum: -9007199254740992.0
                                                type: integer
                                            required:
                                            - seconds
                                            type: object
                                          tcpSocket:
                                            properties:
                                              host:
                                                type: string
                                              port:
                                                maximum: 65535.0
                                                minimum: 1.0
                                                x-kubernetes-int-or-string: true
                                            required:
                                            - port
                                            type: object
                                        type: object
                                      stopSignal:
                                        type: string
                                    type: object
                                  livenessProbe:
                                    properties:
                                      exec:
                                        properties:
                                          command:
                                            items:
                                              type: string
                                            type: array
                                        type: object
                                      failureThreshold:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      grpc:
                                        properties:
                                          port:
                                            format: int32
                                            maximum: 65535.0
                                            minimum: 1.0
                                            type: integer
                                          service:
                                            type: string
                                        required:
                                        - port
                                        type: object
                                      httpGet:
                                        properties:
                                          host:
                                            type: string
                                          httpHeaders:
                                            items:
                                              properties:
                                                name:
                                                  type: string
                                                value:
                                                  type: string
                                              required:
                                              - name
                                              - value
                                              type: object
                                            type: array
                                          path:
                                            type: string
                                          port:
                                            maximum: 65535.0
                                            minimum: 1.0
                                            x-kubernetes-int-or-string: true
                                          scheme:
                                            type: string
                                        required:
                                        - port
                                        type: object
                                      initialDelaySeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      periodSeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      successThreshold:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      tcpSocket:
                                        properties:
                                          host:
                                            type: string
                                          port:
                                            maximum: 65535.0
                                            minimum: 1.0
                                            x-kubernetes-int-or-string: true
                                        required:
                                        - port
                                        type: object
                                      terminationGracePeriodSeconds:
                                        format: int64
                                        maximum: 9007199254740992.0
                                        minimum: -9007199254740992.0
                                        type: integer
                                      timeoutSeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                    type: object
                                  name:
                                    type: string
                                  ports:
                                    items:
                                      properties:
                                        containerPort:
                                          format: int32
                                          maximum: 2147483647.0
                                          minimum: -2147483647.0
                                          type: integer
                                        hostIP:
                                          type: string
                                        hostPort:
                                          format: int32
                                          maximum: 2147483647.0
                                          minimum: -2147483647.0
                                          type: integer
                                        name:
                                          type: string
                                        protocol:
                                          type: string
                                      required:
                                      - containerPort
                                      type: object
                                    type: array
                                  readinessProbe:
                                    properties:
                                      exec:
                                        properties:
                                          command:
                                            items:
                                              type: string
                                            type: array
                                        type: object
                                      failureThreshold:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      grpc:
                                        properties:
                                          port:
                                            format: int32
                                            maximum: 65535.0
                                            minimum: 1.0
                                            type: integer
                                          service:
                                            type: string
                                        required:
                                        - port
                                        type: object
                                      httpGet:
                                        properties:
                                          host:
                                            type: string
                                          httpHeaders:
                                            items:
                                              properties:
                                                name:
                                                  type: string
                                                value:
                                                  type: string
                                              required:
                                              - name
                                              - value
                                              type: object
                                            type: array
                                          path:
                                            type: string
                                          port:
                                            maximum: 65535.0
                                            minimum: 1.0
                                            x-kubernetes-int-or-string: true
                                          scheme:
                                            type: string
                                        required:
                                        - port
                                        type: object
                                      initialDelaySeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      periodSeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      successThreshold:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      tcpSocket:
                                        properties:
                                          host:
                                            type: string
                                          port:
                                            maximum: 65535.0
                                            minimum: 1.0
                                            x-kubernetes-int-or-string: true
                                        required:
                                        - port
                                        type: object
                                      terminationGracePeriodSeconds:
                                        format: int64
                                        maximum: 9007199254740992.0
                                        minimum: -9007199254740992.0
                                        type: integer
                                      timeoutSeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                    type: object
                                  resizePolicy:
                                    items:
                                      properties:
                                        resourceName:
                                          type: string
                                        restartPolicy:
                                          type: string
                                      required:
                                      - resourceName
                                      - restartPolicy
                                      type: object
                                    type: array
                                  resources:
                                    properties:
                                      claims:
                                        items:
                                          properties:
                                            name:
                                              type: string
                                            request:
                                              type: string
                                          required:
                                          - name
                                          type: object
                                        type: array
                                      limits:
                                        additionalProperties:
                                          x-kubernetes-int-or-string: true
                                        type: object
                                      requests:
                                        additionalProperties:
                                          x-kubernetes-int-or-string: true
                                        type: object
                                    type: object
                                  restartPolicy:
                                    type: string
                                  restartPolicyRules:
                                    items:
                                      properties:
                                        action:
                                          type: string
                                        exitCodes:
                                          properties:
                                            operator:
                                              type: string
                                            values:
                                              items:
                                                format: int32
                                                maximum: 2147483647.0
                                                minimum: -2147483647.0
                                                type: integer
                                              type: array
                                          required:
                                          - operator
                                          type: object
                                      required:
                                      - action
                                      type: object
                                    type: array
                                  securityContext:
                                    properties:
                                      allowPrivilegeEscalation:
                                        type: boolean
                                      appArmorProfile:
                                        properties:
                                          localhostProfile:
                                            type: string
                                          type:
                                            type: string
                                        required:
                                        - type
                                        type: object
                                      capabilities:
                                        properties:
                                          add:
                                            items:
                                              type: string
                                            type: array
                                          drop:
                                            items:
                                              type: string
                                            type: array
                                        type: object
                                      privileged:
                                        type: boolean
                                      procMount:
                                        type: string
                                      readOnlyRootFilesystem:
                                        type: boolean
                                      runAsGroup:
                                        format: int64
                                        maximum: 9007199254740992.0
                                        minimum: -9007199254740992.0
                                        type: integer
                                      runAsNonRoot:
                                        type: boolean
                                      runAsUser:
                                        format: int64
                                        maximum: 9007199254740992.0
                                        minimum: -9007199254740992.0
                                        type: integer
                                      seLinuxOptions:
                                        properties:
                                          level:
                                            type: string
                                          role:
                                            type: string
                                          type:
                                            type: string
                                          user:
                                            type: string
                                        type: object
                                      seccompProfile:
                                        properties:
                                          localhostProfile:
                                            type: string
                                          type:
                                            type: string
                                        required:
                                        - type
                                        type: object
                                      windowsOptions:
                                        properties:
                                          gmsaCredentialSpec:
                                            type: string
                                          gmsaCredentialSpecName:
                                            type: string
                                          hostProcess:
                                            type: boolean
                                          runAsUserName:
                                            type: string
                                        type: object
                                    type: object
                                  startupProbe:
                                    properties:
                                      exec:
                                        properties:
                                          command:
                                            items:
                                              type: string
                                            type: array
                                        type: object
                                      failureThreshold:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      grpc:
                                        properties:
                                          port:
                                            format: int32
                                            maximum: 65535.0
                                            minimum: 1.0
                                            type: integer
                                          service:
                                            type: string
                                        required:
                                        - port
                                        type: object
                                      httpGet:
                                        properties:
                                          host:
                                            type: string
                                          httpHeaders:
                                            items:
                                              properties:
                                                name:
                                                  type: string
                                                value:
                                                  type: string
                                              required:
                                              - name
                                              - value
                                              type: object
                                            type: array
                                          path:
                                            type: string
                                          port:
                                            maximum: 65535.0
                                            minimum: 1.0
                                            x-kubernetes-int-or-string: true
                                          scheme:
                                            type: string
                                        required:
                                        - port
                                        type: object
                                      initialDelaySeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      periodSeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      successThreshold:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      tcpSocket:
                                        properties:
                                          host:
                                            type: string
                                          port:
                                            maximum: 65535.0
                                            minimum: 1.0
                                            x-kubernetes-int-or-string: true
                                        required:
                                        - port
                                        type: object
                                      terminationGracePeriodSeconds:
                                        format: int64
                                        maximum: 9007199254740992.0
                                        minimum: -9007199254740992.0
                                        type: integer
                                      timeoutSeconds:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                    type: object
                                  stdin:
                                    type: boolean
                                  stdinOnce:
                                    type: boolean
                                  terminationMessagePath:
                                    type: string
                                  terminationMessagePolicy:
                                    type: string
                                  tty:
                                    type: boolean
                                  volumeDevices:
                                    items:
                                      properties:
                                        devicePath:
                                          type: string
                                        name:
                                          type: string
                                      required:
                                      - devicePath
                                      - name
                                      type: object
                                    type: array
                                  volumeMounts:
                                    items:
                                      properties:
                                        mountPath:
                                          type: string
                                        mountPropagation:
                                          type: string
                                        name:
                                          type: string
                                        readOnly:
                                          type: boolean
                                        recursiveReadOnly:
                                          type: string
                                        subPath:
                                          type: string
                                        subPathExpr:
                                          type: string
                                      required:
                                      - mountPath
                                      - name
                                      type: object
                                    type: array
                                  workingDir:
                                    type: string
                                required:
                                - name
                                type: object
                              maxItems: 32
                              type: array
                              x-kubernetes-validations:
                              - message: 'node is reserved for the operator: choose another name'
                                rule: self.all(e, e.name != 'node')
                            nodeSelector:
                              additionalProperties:
                                type: string
                              description: Labels that a machine must have to run nodes of this pool.
                              type: object
                            priorityClassName:
                              description: The PriorityClass of the pods.
                              type: string
                            runtimeClassName:
                              description: The RuntimeClass of the pods.
                              type: string
                            schedulerName:
                              description: The scheduler of the pods.
                              type: string
                            securityContext:
                              description: 'The security context of the pods. Fields that are not set have their defaults: runAsUser 10001, runAsGroup and fsGroup as runAsUser, runAsNonRoot, and the seccomp profile RuntimeDefault. With an empty context, {}, the platform chooses the user and the groups, as OpenShift requires.'
                              properties:
                                appArmorProfile:
                                  properties:
                                    localhostProfile:
                                      type: string
                                    type:
                                      type: string
                                  required:
                                  - type
                                  type: object
                                fsGroup:
                                  format: int64
                                  maximum: 9007199254740992.0
                                  minimum: -9007199254740992.0
                                  type: integer
                                fsGroupChangePolicy:
                                  type: string
                                runAsGroup:
                                  format: int64
                                  maximum: 9007199254740992.0
                                  minimum: -9007199254740992.0
                                  type: integer
                                runAsNonRoot:
                                  type: boolean
                                runAsUser:
                                  format: int64
                                  maximum: 9007199254740992.0
                                  minimum: -9007199254740992.0
                                  type: integer
                                seLinuxChangePolicy:
                                  type: string
                                seLinuxOptions:
                                  properties:
                                    level:
                                      type: string
                                    role:
                                      type: string
                                    type:
                                      type: string
                                    user:
                                      type: string
                                  type: object
                                seccompProfile:
                                  properties:
                                    localhostProfile:
                                      type: string
                                    type:
                                      type: string
                                  required:
                                  - type
                                  type: object
                                supplementalGroups:
                                  items:
                                    format: int64
                                    maximum: 9007199254740992.0
                                    minimum: -9007199254740992.0
                                    type: integer
                                  type: array
                                supplementalGroupsPolicy:
                                  type: string
                                sysctls:
                                  items:
                                    properties:
                                      name:
                                        type: string
                                      value:
                                        type: string
                                    required:
                                    - name
                                    - value
                                    type: object
                                  type: array
                                windowsOptions:
                                  properties:
                                    gmsaCredentialSpec:
                                      type: string
                                    gmsaCredentialSpecName:
                                      type: string
                                    hostProcess:
                                      type: boolean
                                    runAsUserName:
                                      type: string
                                  type: object
                              type: object
                            tolerations:
                              description: Taints that the pods tolerate.
                              items:
                                properties:
                                  effect:
                                    type: string
                                  key:
                                    type: string
                                  operator:
                                    type: string
                                  tolerationSeconds:
                                    format: int64
                                    maximum: 9007199254740992.0
                                    minimum: -9007199254740992.0
                                    type: integer
                                  value:
                                    type: string
                                type: object
                              maxItems: 32
                              type: array
                            topologySpreadConstraints:
                              description: Topology spread constraints of the pods. They replace the default, which spreads all nodes of the cluster over zones and machines.
                              items:
                                properties:
                                  labelSelector:
                                    properties:
                                      matchExpressions:
                                        items:
                                          properties:
                                            key:
                                              type: string
                                            operator:
                                              type: string
                                            values:
                                              items:
                                                type: string
                                              type: array
                                          required:
                                          - key
                                          - operator
                                          type: object
                                        type: array
                                      matchLabels:
                                        additionalProperties:
                                          type: string
                                        type: object
                                    type: object
                                  matchLabelKeys:
                                    items:
                                      type: string
                                    type: array
                                  maxSkew:
                                    format: int32
                                    maximum: 2147483647.0
                                    minimum: -2147483647.0
                                    type: integer
                                  minDomains:
                                    format: int32
                                    maximum: 2147483647.0
                                    minimum: -2147483647.0
                                    type: integer
                                  nodeAffinityPolicy:
                                    type: string
                                  nodeTaintsPolicy:
                                    type: string
                                  topologyKey:
                                    type: string
                                  whenUnsatisfiable:
                                    type: string
                                required:
                                - maxSkew
                                - topologyKey
                                - whenUnsatisfiable
                                type: object
                              maxItems: 32
                              type: array
                            volumes:
                              description: Further volumes, for volumeMounts of the pool and of further containers.
                              items:
                                properties:
                                  awsElasticBlockStore:
                                    properties:
                                      fsType:
                                        type: string
                                      partition:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      readOnly:
                                        type: boolean
                                      volumeID:
                                        type: string
                                    required:
                                    - volumeID
                                    type: object
                                  azureDisk:
                                    properties:
                                      cachingMode:
                                        type: string
                                      diskName:
                                        type: string
                                      diskURI:
                                        type: string
                                      fsType:
                                        type: string
                                      kind:
                                        type: string
                                      readOnly:
                                        type: boolean
                                    required:
                                    - diskName
                                    - diskURI
                                    type: object
                                  azureFile:
                                    properties:
                                      readOnly:
                                        type: boolean
                                      secretName:
                                        type: string
                                      shareName:
                                        type: string
                                    required:
                                    - secretName
                                    - shareName
                                    type: object
                                  cephfs:
                                    properties:
                                      monitors:
                                        items:
                                          type: string
                                        type: array
                                      path:
                                        type: string
                                      readOnly:
                                        type: boolean
                                      secretFile:
                                        type: string
                                      secretRef:
                                        properties:
                                          name:
                                            type: string
                                        required:
                                        - name
                                        type: object
                                      user:
                                        type: string
                                    required:
                                    - monitors
                                    type: object
                                  cinder:
                                    properties:
                                      fsType:
                                        type: string
                                      readOnly:
                                        type: boolean
                                      secretRef:
                                        properties:
                                          name:
                                            type: string
                                        required:
                                        - name
                                        type: object
                                      volumeID:
                                        type: string
                                    required:
                                    - volumeID
                                    type: object
                                  configMap:
                                    properties:
                                      defaultMode:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      items:
                                        items:
                                          properties:
                                            key:
                                              type: string
                                            mode:
                                              format: int32
                                              maximum: 2147483647.0
                                              minimum: -2147483647.0
                                              type: integer
                                            path:
                                              type: string
                                          required:
                                          - key
                                          - path
                                          type: object
                                        type: array
                                      name:
                                        type: string
                                      optional:
                                        type: boolean
                                    required:
                                    - name
                                    type: object
                                  csi:
                                    properties:
                                      driver:
                                        type: string
                                      fsType:
                                        type: string
                                      nodePublishSecretRef:
                                        properties:
                                          name:
                                            type: string
                                        required:
                                        - name
                                        type: object
                                      readOnly:
                                        type: boolean
                                      volumeAttributes:
                                        additionalProperties:
                                          type: string
                                        type: object
                                    required:
                                    - driver
                                    type: object
                                  downwardAPI:
                                    properties:
                                      defaultMode:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      items:
                                        items:
                                          properties:
                                            fieldRef:
                                              properties:
                                                apiVersion:
                                                  type: string
                                                fieldPath:
                                                  type: string
                                              required:
                                              - fieldPath
                                              type: object
                                            mode:
                                              format: int32
                                              maximum: 2147483647.0
                                              minimum: -2147483647.0
                                              type: integer
                                            path:
                                              type: string
                                            resourceFieldRef:
                                              properties:
                                                containerName:
                                                  type: string
                                                divisor:
                                                  x-kubernetes-int-or-string: true
                                                resource:
                                                  type: string
                                              required:
                                              - resource
                                              type: object
                                          required:
                                          - path
                                          type: object
                                        type: array
                                    type: object
                                  emptyDir:
                                    properties:
                                      medium:
                                        type: string
                                      sizeLimit:
                                        x-kubernetes-int-or-string: true
                                    type: object
                                  ephemeral:
                                    properties:
                                      volumeClaimTemplate:
                                        properties:
                                          spec:
                                            properties:
                                              accessModes:
                                                items:
                                                  type: string
                                                type: array
                                              dataSource:
                                                properties:
                                                  apiGroup:
                                                    type: string
                                                  kind:
                                                    type: string
                                                  name:
                                                    type: string
                                                required:
                                                - kind
                                                - name
                                                type: object
                                              dataSourceRef:
                                                properties:
                                                  apiGroup:
                                                    type: string
                                                  kind:
                                                    type: string
                                                  name:
                                                    type: string
                                                  namespace:
                                                    type: string
                                                required:
                                                - kind
                                                - name
                                                type: object
                                              resources:
                                                properties:
                                                  limits:
                                                    additionalProperties:
                                                      x-kubernetes-int-or-string: true
                                                    type: object
                                                  requests:
                                                    additionalProperties:
                                                      x-kubernetes-int-or-string: true
                                                    type: object
                                                type: object
                                              selector:
                                                properties:
                                                  matchExpressions:
                                                    items:
                                                      properties:
                                                        key:
                                                          type: string
                                                        operator:
                                                          type: string
                                                        values:
                                                          items:
                                                            type: string
                                                          type: array
                                                      required:
                                                      - key
                                                      - operator
                                                      type: object
                                                    type: array
                                                  matchLabels:
                                                    additionalProperties:
                                                      type: string
                                                    type: object
                                                type: object
                                              storageClassName:
                                                type: string
                                              volumeAttributesClassName:
                                                type: string
                                              volumeMode:
                                                type: string
                                              volumeName:
                                                type: string
                                            type: object
                                        required:
                                        - spec
                                        type: object
                                    type: object
                                  fc:
                                    properties:
                                      fsType:
                                        type: string
                                      lun:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      readOnly:
                                        type: boolean
                                      targetWWNs:
                                        items:
                                          type: string
                                        type: array
                                      wwids:
                                        items:
                                          type: string
                                        type: array
                                    type: object
                                  flexVolume:
                                    properties:
                                      driver:
                                        type: string
                                      fsType:
                                        type: string
                                      options:
                                        additionalProperties:
                                          type: string
                                        type: object
                                      readOnly:
                                        type: boolean
                                      secretRef:
                                        properties:
                                          name:
                                            type: string
                                        required:
                                        - name
                                        type: object
                                    required:
                                    - driver
                                    type: object
                                  flocker:
                                    properties:
                                      datasetName:
                                        type: string
                                      datasetUUID:
                                        type: string
                                    type: object
                                  gcePersistentDisk:
                                    properties:
                                      fsType:
                                        type: string
                                      partition:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      pdName:
                                        type: string
                                      readOnly:
                                        type: boolean
                                    required:
                                    - pdName
                                    type: object
                                  gitRepo:
                                    properties:
                                      directory:
                                        type: string
                                      repository:
                                        type: string
                                      revision:
                                        type: string
                                    required:
                                    - repository
                                    type: object
                                  glusterfs:
                                    properties:
                                      endpoints:
                                        type: string
                                      path:
                                        type: string
                                      readOnly:
                                        type: boolean
                                    required:
                                    - endpoints
                                    - path
                                    type: object
                                  hostPath:
                                    properties:
                                      path:
                                        type: string
                                      type:
                                        type: string
                                    required:
                                    - path
                                    type: object
                                  image:
                                    properties:
                                      pullPolicy:
                                        type: string
                                      reference:
                                        type: string
                                    type: object
                                  iscsi:
                                    properties:
                                      chapAuthDiscovery:
                                        type: boolean
                                      chapAuthSession:
                                        type: boolean
                                      fsType:
                                        type: string
                                      initiatorName:
                                        type: string
                                      iqn:
                                        type: string
                                      iscsiInterface:
                                        type: string
                                      lun:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      portals:
                                        items:
                                          type: string
                                        type: array
                                      readOnly:
                                        type: boolean
                                      secretRef:
                                        properties:
                                          name:
                                            type: string
                                        required:
                                        - name
                                        type: object
                                      targetPortal:
                                        type: string
                                    required:
                                    - iqn
                                    - lun
                                    - targetPortal
                                    type: object
                                  name:
                                    type: string
                                  nfs:
                                    properties:
                                      path:
                                        type: string
                                      readOnly:
                                        type: boolean
                                      server:
                                        type: string
                                    required:
                                    - path
                                    - server
                                    type: object
                                  persistentVolumeClaim:
                                    properties:
                                      claimName:
                                        type: string
                                      readOnly:
                                        type: boolean
                                    required:
                                    - claimName
                                    type: object
                                  photonPersistentDisk:
                                    properties:
                                      fsType:
                                        type: string
                                      pdID:
                                        type: string
                                    required:
                                    - pdID
                                    type: object
                                  portworxVolume:
                                    properties:
                                      fsType:
                                        type: string
                                      readOnly:
                                        type: boolean
                                      volumeID:
                                        type: string
                                    required:
                                    - volumeID
                                    type: object
                                  projected:
                                    properties:
                                      defaultMode:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      sources:
                                        items:
                                          properties:
                                            clusterTrustBundle:
                                              properties:
                                                labelSelector:
                                                  properties:
                                                    matchExpressions:
                                                      items:
                                                        properties:
                                                          key:
                                                            type: string
                                                          operator:
                                                            type: string
                                                          values:
                                                            items:
                                                              type: string
                                                            type: array
                                                        required:
                                                        - key
                                                        - operator
                                                        type: object
                                                      type: array
                                                    matchLabels:
                                                      additionalProperties:
                                                        type: string
                                                      type: object
                                                  type: object
                                                name:
                                                  type: string
                                                optional:
                                                  type: boolean
                                                path:
                                                  type: string
                                                signerName:
                                                  type: string
                                              required:
                                              - path
                                              type: object
                                            configMap:
                                              properties:
                                                items:
                                                  items:
                                                    properties:
                                                      key:
                                                        type: string
                                                      mode:
                                                        format: int32
                                                        maximum: 2147483647.0
                                                        minimum: -2147483647.0
                                                        type: integer
                                                      path:
                                                        type: string
                                                    required:
                                                    - key
                                                    - path
                                                    type: object
                                                  type: array
                                                name:
                                                  type: string
                                                optional:
                                                  type: boolean
                                              required:
                                              - name
                                              type: object
                                            downwardAPI:
                                              properties:
                                                items:
                                                  items:
                                                    properties:
                                                      fieldRef:
                                                        properties:
                                                          apiVersion:
                                                            type: string
                                                          fieldPath:
                                                            type: string
                                                        required:
                                                        - fieldPath
                                                        type: object
                                                      mode:
                                                        format: int32
                                                        maximum: 2147483647.0
                                                        minimum: -2147483647.0
                                                        type: integer
                                                      path:
                                                        type: string
                                                      resourceFieldRef:
                                                        properties:
                                                          containerName:
                                                            type: string
                                                          divisor:
                                                            x-kubernetes-int-or-string: true
                                                          resource:
                                                            type: string
                                                        required:
                                                        - resource
                                                        type: object
                                                    required:
                                                    - path
                                                    type: object
                                                  type: array
                                              type: object
                                            podCertificate:
                                              properties:
                                                certificateChainPath:
                                                  type: string
                                                credentialBundlePath:
                                                  type: string
                                                keyPath:
                                                  type: string
                                                keyType:
                                                  type: string
                                                maxExpirationSeconds:
                                                  format: int32
                                                  maximum: 2147483647.0
                                                  minimum: -2147483647.0
                                                  type: integer
                                                signerName:
                                                  type: string
                                                userAnnotations:
                                                  additionalProperties:
                                                    type: string
                                                  type: object
                                              required:
                                              - keyType
                                              - signerName
                                              type: object
                                            secret:
                                              properties:
                                                items:
                                                  items:
                                                    properties:
                                                      key:
                                                        type: string
                                                      mode:
                                                        format: int32
                                                        maximum: 2147483647.0
                                                        minimum: -2147483647.0
                                                        type: integer
                                                      path:
                                                        type: string
                                                    required:
                                                    - key
                                                    - path
                                                    type: object
                                                  type: array
                                                name:
                                                  type: string
                                                optional:
                                                  type: boolean
                                              required:
                                              - name
                                              type: object
                                            serviceAccountToken:
                                              properties:
                                                audience:
                                                  type: string
                                                expirationSeconds:
                                                  format: int64
                                                  maximum: 9007199254740992.0
                                                  minimum: -9007199254740992.0
                                                  type: integer
                                                path:
                                                  type: string
                                              required:
                                              - path
                                              type: object
                                          type: object
                                        type: array
                                    type: object
                                  quobyte:
                                    properties:
                                      group:
                                        type: string
                                      readOnly:
                                        type: boolean
                                      registry:
                                        type: string
                                      tenant:
                                        type: string
                                      user:
                                        type: string
                                      volume:
                                        type: string
                                    required:
                                    - registry
                                    - volume
                                    type: object
                                  rbd:
                                    properties:
                                      fsType:
                                        type: string
                                      image:
                                        type: string
                                      keyring:
                                        type: string
                                      monitors:
                                        items:
                                          type: string
                                        type: array
                                      pool:
                                        type: string
                                      readOnly:
                                        type: boolean
                                      secretRef:
                                        properties:
                                          name:
                                            type: string
                                        required:
                                        - name
                                        type: object
                                      user:
                                        type: string
                                    required:
                                    - image
                                    - monitors
                                    type: object
                                  scaleIO:
                                    properties:
                                      fsType:
                                        type: string
                                      gateway:
                                        type: string
                                      protectionDomain:
                                        type: string
                                      readOnly:
                                        type: boolean
                                      secretRef:
                                        properties:
                                          name:
                                            type: string
                                        required:
                                        - name
                                        type: object
                                      sslEnabled:
                                        type: boolean
                                      storageMode:
                                        type: string
                                      storagePool:
                                        type: string
                                      system:
                                        type: string
                                      volumeName:
                                        type: string
                                    required:
                                    - gateway
                                    - secretRef
                                    - system
                                    type: object
                                  secret:
                                    properties:
                                      defaultMode:
                                        format: int32
                                        maximum: 2147483647.0
                                        minimum: -2147483647.0
                                        type: integer
                                      items:
                                        items:
                                          properties:
                                            key:
                                              type: string
                                            mode:
                                              format: int32
                                              maximum: 2147483647.0
                                              minimum: -2147483647.0
                                              type: integer
                                            path:
                                              type: string
                                          required:
                                          - key
                                          - path
                                          type: object
                                        type: array
                                      optional:
                                        type: boolean
                                      secretName:
                                        type: string
                                    type: object
                                  storageos:
                                    properties:
                                      fsType:
                                        type: string
                                      readOnly:
                                        type: boolean
                                      secretRef:
                                        properties:
                                          name:
                                            type: string
                                        required:
                                        - name
                                        type: object
                                      volumeName:
                                        type: string
                                      volumeNamespace:
                                        type: string
                                    type: object
                                  vsphereVolume:
                                    properties:
                                      fsType:
                                        type: string
                                      storagePolicyID:
                                        type: string
                                      storagePolicyName:
                                        type: string
                                      volumePath:
                                        type: string
                                    required:
                                    - volumePath
                                    type: object
                                required:
                                - name
                                type: object
                              maxItems: 32
                              type: array
                              x-kubernetes-validations:
                              - message: 'config or data or trilith-backup-credentials or trilith-certificates is reserved for the operator: choose another name'
                                rule: self.all(e, e.name != 'config' && e.name != 'data' && e.name != 'trilith-backup-credentials' && e.name != 'trilith-certificates')
                          type: object
                      type: object
                    replicas:
                      description: 'The number of nodes. Default: a part of the cluster''s replicas. When it is lowered, nodes are drained and then removed: first those that have to be replaced anyway or are being drained, then those that share a machine, then those in the zone with the most nodes, and among equals the highest ordinal. Raising it again cancels the removal of nodes that are still there.'
                      format: int32
                      maximum: 100.0
                      minimum: 0.0
                      type: integer
                    resources:
                      default:
                        limits:
                          memory: 512Mi
                        requests:
                          cpu: 100m
                          memory: 512Mi
                      description: Resource requests and limits of a node. The memory limit, or else the request, determines the sizes of caches and buffers, and the number of replicas that a node can hold. If neither is set, both are 512Mi.
                      properties:
                        claims:
                          description: |-
                            Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.

                            This field depends on the DynamicResourceAllocation feature gate.

                            This field is immutable. It can only be set for containers.
                          items:
                            description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                            properties:
                              name:
                                description: Name must match the name of one entry in pod.spec.resourceClaims of the Pod where this field is used. It makes that resource available inside a container.
                                type: string
                              request:
                                description: Request is the name chosen for a request in the referenced claim. If empty, everything from the claim is made available, otherwise only the result of this request.
                                type: string
                            required:
                            - name
                            type: object
                          type: array
                        limits:
                          additionalProperties:
                            description: |-
                              Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                              The serialization format is:

                              ``` <quantity>        ::= <signedNumber><suffix>

                              (Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                              <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                              (International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                              <decimalSI>       ::= m | "" | k | M | G | T | P | E

                              (Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                              <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                              No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                              When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                              Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                              - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                              The sign will be omitted unless the number is negative.

                              Examples:

                              - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                              Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                              Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                              This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                            x-kubernetes-int-or-string: true
                          description: 'Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                          type: object
                        requests:
                          additionalProperties:
                            description: |-
                              Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                              The serialization format is:

                              ``` <quantity>        ::= <signedNumber><suffix>

                              (Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                              <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                              (International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                              <decimalSI>       ::= m | "" | k | M | G | T | P | E

                              (Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                              <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                              No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                              When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                              Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                              - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                              The sign will be omitted unless the number is negative.

                              Examples:

                              - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                              Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                              Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                              This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                            x-kubernetes-int-or-string: true
                          description: 'Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                          type: object
                      type: object
                    securityContext:
                      description: 'The security context of the node''s container. Fields that are not set have their defaults: no privilege escalation, no capabilities, and a read-only root filesystem.'
                      properties:
                        allowPrivilegeEscalation:
                          description: 'AllowPrivilegeEscalation controls whether a process can gain more privileges than its parent process. This bool directly controls if the no_new_privs flag will be set on the container process. AllowPrivilegeEscalation is true always when the container is: 1) run as Privileged 2) has CAP_SYS_ADMIN Note that this field cannot be set when spec.os.name is windows.'
                          type: boolean
                        appArmorProfile:
                          description: appArmorProfile is the AppArmor options to use by this container. If set, this profile overrides the pod's appArmorProfile. Note that this field cannot be set when spec.os.name is windows.
                          properties:
                            localhostProfile:
                              description: localhostProfile indicates a profile loaded on the node that should be used. The profile must be preconfigured on the node to work. Must match the loaded name of the profile. Must be set if and only if type is "Localhost".
                              type: string
                            type:
                              description: 'type indicates which kind of AppArmor profile will be applied. Valid options are: Localhost - a profile pre-loaded on the node. RuntimeDefault - the container runtime''s default profile. Unconfined - no AppArmor enforcement.'
                              type: string
                          required:
                          - type
                          type: object
                        capabilities:
                          description: The capabilities to add/drop when running containers. Defaults to the default set of capabilities granted by the container runtime. Note that this field cannot be set when spec.os.name is windows.
                          properties:
                            add:
                              description: Added capabilities
                              items:
                                type: string
                              type: array
                            drop:
                              description: Removed capabilities
                              items:
                                type: string
                              type: array
                          type: object
                        privileged:
                          description: Run container in privileged mode. Processes in privileged containers are essentially equivalent to root on the host. Defaults to false. Note that this field cannot be set when spec.os.name is windows.
                          type: boolean
                        procMount:
                          description: procMount denotes the type of proc mount to use for the containers. The default value is Default which uses the container runtime defaults for readonly paths and masked paths. This requires the ProcMountType feature flag to be enabled. Note that this field cannot be set when spec.os.name is windows.
                          type: string
                        readOnlyRootFilesystem:
                          description: Whether this container has a read-only root filesystem. Default is false. Note that this field cannot be set when spec.os.name is windows.
                          type: boolean
                        runAsGroup:
                          description: The GID to run the entrypoint of the container process. Uses runtime default if unset. May also be set in PodSecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is windows.
                          format: int64
                          maximum: 9007199254740992.0
                          minimum: -9007199254740992.0
                          type: integer
                        runAsNonRoot:
                          description: Indicates that the container must run as a non-root user. If true, the Kubelet will validate the image at runtime to ensure that it does not run as UID 0 (root) and fail to start the container if it does. If unset or false, no such validation will be performed. May also be set in PodSecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence.
                          type: boolean
                        runAsUser:
                          description: The UID to run the entrypoint of the container process. Defaults to user specified in image metadata if unspecified. May also be set in PodSecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is windows.
                          format: int64
                          maximum: 9007199254740992.0
                          minimum: -9007199254740992.0
                          type: integer
                        seLinuxOptions:
                          description: The SELinux context to be applied to the container. If unspecified, the container runtime will allocate a random SELinux context for each container.  May also be set in PodSecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is windows.
                          properties:
                            level:
                              description: Level is SELinux level label that applies to the container.
                              type: string
                            role:
                              description: Role is a SELinux role label that applies to the container.
                              type: string
                            type:
                              description: Type is a SELinux type label that applies to the container.
                              type: string
                            user:
                              description: User is a SELinux user label that applies to the container.
                              type: string
                          type: object
                        seccompProfile:
                          description: The seccomp options to use by this container. If seccomp options are provided at both the pod & container level, the container options override the pod options. Note that this field cannot be set when spec.os.name is windows.
                          properties:
                            localhostProfile:
                              description: localhostProfile indicates a profile defined in a file on the node should be used. The profile must be preconfigured on the node to work. Must be a descending path, relative to the kubelet's configured seccomp profile location. Must be set if type is "Localhost". Must NOT be set for any other type.
                              type: string
                            type:
                              description: |-
                                type indicates which kind of seccomp profile will be applied. Valid options are:

                                Localhost - a profile defined in a file on the node should be used. RuntimeDefault - the container runtime default profile should be used. Unconfined - no profile should be applied.
                              type: string
                          required:
                          - type
                          type: object
                        windowsOptions:
                          description: The Windows specific settings applied to all containers. If unspecified, the options from the PodSecurityContext will be used. If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is linux.
                          properties:
                            gmsaCredentialSpec:
                              description: GMSACredentialSpec is where the GMSA admission webhook (https://github.com/kubernetes-sigs/windows-gmsa) inlines the contents of the GMSA credential spec named by the GMSACredentialSpecName field.
                              type: string
                            gmsaCredentialSpecName:
                              description: GMSACredentialSpecName is the name of the GMSA credential spec to use.
                              type: string
                            hostProcess:
                              description: HostProcess determines if a container should be run as a 'Host Process' container. All of a Pod's containers must have the same effective HostProcess value (it is not allowed to have a mix of HostProcess containers and non-HostProcess containers). In addition, if HostProcess is true then HostNetwork must also be set to true.
                              type: boolean
                            runAsUserName:
                              description: The UserName in Windows to run the entrypoint of the container process. Defaults to the user specified in image metadata if unspecified. May also be set in PodSecurityContext. If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence.
                              type: string
                          type: object
                      type: object
                    storage:
                      default:
                        size: 10Gi
                      description: The volume of a node.
                      properties:
                        maxSize:
                          description: 'If a volume of the pool is 70% full, all its volumes grow by a quarter, up to this size. They also grow before replicas would move off a full disk. The storage class must allow volume expansion. Default: volumes only grow with size.'
                          maxLength: 17
                          pattern: ^[0-9]{1,15}(Ki|Mi|Gi|Ti|k|M|G|T)?$
                          type: string
                        size:
                          default: 10Gi
                          description: The size of each volume. Smaller volumes grow if the storage class allows volume expansion. If it is lowered, and the data of each node takes at most 70% of it, the nodes are replaced by ones with smaller volumes.
                          maxLength: 17
                          pattern: ^[0-9]{1,15}(Ki|Mi|Gi|Ti|k|M|G|T)?$
                          type: string
                          x-kubernetes-validations:
                          - message: the size must be greater than 0
                            rule: quantity(self).isGreaterThan(quantity('0'))
                        storageClassName:
                          description: 'The StorageClass of the volumes. After a change, the nodes are replaced by ones with the new class. Default: the default class of the Kubernetes cluster.'
                          maxLength: 253
                          minLength: 1
                          type: string
                        volumeAttributesClassName:
                          description: The VolumeAttributesClass of the volumes, which sets their IOPS or throughput. Existing volumes are modified in place. If it is removed, their nodes are replaced. It needs Kubernetes 1.34.
                          maxLength: 253
                          minLength: 1
                          type: string
                      type: object
                      x-kubernetes-validations:
                      - message: maxSize must not be smaller than size
                        rule: '!has(self.maxSize) || quantity(self.maxSize).compareTo(quantity(self.size)) >= 0'
                    volumeMounts:
                      description: Further volume mounts of the node's container, for volumes of podTemplate. They must not be at, above or below the data folder /var/lib/trilith or other files of the node.
                      items:
                        description: VolumeMount describes a mounting of a Volume within a container.
                        properties:
                          mountPath:
                            description: Path within the container at which the volume should be mounted.  Must not contain ':'.
                            type: string
                          mountPropagation:
                            description: mountPropagation determines how mounts are propagated from the host to container and the other way around. When not set, MountPropagationNone is used. This field is beta in 1.10. When RecursiveReadOnly is set to IfPossible or to Enabled, MountPropagation must be None or unspecified (which defaults to None).
                            type: string
                          name:
                            description: This must match the Name of a Volume.
                            type: string
                          readOnly:
                            description: Mounted read-only if true, read-write otherwise (false or unspecified). Defaults to false.
                            type: boolean
                          recursiveReadOnly:
                            description: |-
                              RecursiveReadOnly specifies whether read-only mounts should be handled recursively.

                              If ReadOnly is false, this field has no meaning and must be unspecified.

                              If ReadOnly is true, and this field is set to Disabled, the mount is not made recursively read-only.  If this field is set to IfPossible, the mount is made recursively read-only, if it is supported by the container runtime.  If this field is set to Enabled, the mount is made recursively read-only if it is supported by the container runtime, otherwise the pod will not be started and an error will be generated to indicate the reason.

                              If this field is set to IfPossible or Enabled, MountPropagation must be set to None (or be unspecified, which defaults to None).

                              If this field is not specified, it is treated as an equivalent of Disabled.
                            type: string
                          subPath:
                            description: Path within the volume from which the container's volume should be mounted. Defaults to "" (volume's root).
                            type: string
                          subPathExpr:
                            description: Expanded path within the volume from which the container's volume should be mounted. Behaves similarly to SubPath but environment variable references $(VAR_NAME) are expanded using the container's environment. Defaults to "" (volume's root). SubPathExpr and SubPath are mutually exclusive.
                            type: string
                        required:
                        - mountPath
                        - name
                        type: object
                      maxItems: 32
                      type: array
                      x-kubernetes-list-map-keys:
                      - mountPath
                      x-kubernetes-list-type: map
                    zone:
                      description: 'The zone of all nodes of the pool: the label topology.kubernetes.io/zone of the machines. After a change, nodes whose volumes cannot follow are replaced. Default: the nodes are spread over all zones.'
                      maxLength: 63
                      minLength: 1
                      pattern: ^[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 16
                minItems: 1
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              rebalance:
                default:
                  bytesPerSecond: 100Mi
                  concurrentMoves: 2
                  mode: Auto
                description: How replicas and leaders are balanced across nodes.
                properties:
                  bytesPerSecond:
                    default: 100Mi
                    description: The rate limit of each node for sending replicas to other nodes, in bytes per second. 0 means unlimited.
                    maxLength: 17
                    pattern: ^[0-9]{1,15}(Ki|Mi|Gi|Ti|k|M|G|T)?$
                    type: string
                  concurrentMoves:
                    default: 2
                    description: The maximum number of moves that the operator starts at once. It does not limit the drain of a node.
                    format: int32
                    maximum: 64.0
                    minimum: 1.0
                    type: integer
                  mode:
                    default: Auto
                    description: Auto executes planned moves, and replaces a node that shares its machine although another one is free. Manual shows the plan in the status and waits for the annotation kv.trilith.dev/approved-plan with the id of the plan. Disabled makes no moves and no splits for the balance.
                    enum:
                    - Auto
                    - Manual
                    - Disabled
                    type: string
                type: object
              repair:
                default:
                  delay: 10m
                  mode: Enabled
                description: When nodes are replaced.
                properties:
                  delay:
                    default: 10m
                    description: How long a node may not serve before it is replaced. Its machine may have a taint, or lack a selected label, for as long.
                    maxLength: 24
                    pattern: ^([0-9]{1,9}(ms|s|m|h|d))+$
                    type: string
                  mode:
                    default: Enabled
                    description: 'Enabled replaces a node that does not serve, or cannot stay on its machine or volume, also after a change of the spec: a node is added, the replicas move, and the old node is removed. Disabled does not.'
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                type: object
              replicas:
                default: 3
                description: The number of nodes in the pools that have no replicas of their own. It is divided evenly among them. kubectl scale and autoscalers change this field.
                format: int32
                maximum: 100.0
                minimum: 0.0
                type: integer
              restore:
                description: 'Selects other data than the newest of this namespace and name: an earlier state, another store, or none. It never replaces tables.'
                properties:
                  backup:
                    description: 'The id of the backup. Default: the newest one.'
                    maxLength: 64
                    minLength: 1
                    type: string
                  clusterId:
                    description: Confirms this section for the cluster with this status.clusterId. This is needed if the store of spec.backup has backups of this namespace and name. A later cluster restores the newest of them.
                    maxLength: 36
                    pattern: ^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$
                    type: string
                  credentials:
                    description: 'The Secret with the credentials of the store, and with the encryption_key of the backup. Default: that of spec.backup.'
                    maxLength: 253
                    minLength: 1
                    type: string
                  mode:
                    description: Whether a feature is enabled. An enum instead of a boolean, so that a third value can be added.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  store:
                    description: 'The URL of the store. To select one of its clusters, append # and the UUID. Default: the store of spec.backup, and the last cluster of this namespace and name.'
                    maxLength: 1024
                    pattern: ^(file|s3|gs|az|abfss)://[^\s#]+(#[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12})?$
                    type: string
                  to:
                    description: 'A time such as 2026-12-21T11:59:00Z, the name of a mark, or latest. Default: the newest saved state, or the moment of the backup if one is named.'
                    maxLength: 128
                    minLength: 1
                    type: string
                type: object
              security:
                default:
                  mode: Required
                  plaintextClients: Disabled
                description: Encryption and authentication.
                properties:
                  certificates:
                    description: Certificates from elsewhere, such as from cert-manager. By default the operator creates and renews them.
                    properties:
                      clients:
                        description: The certificate that clients see. It needs the host names that they connect to.
                        maxLength: 253
                        minLength: 1
                        type: string
                      peers:
                        description: The certificate of the nodes for each other, for server and client authentication, with the DNS name peer.trilith. A client with a certificate of its CA has all rights.
                        maxLength: 253
                        minLength: 1
                        type: string
                      users:
                        description: The CAs of users who authenticate with certificates. Only the key ca.crt is needed. Never use the CA of the peers.
                        maxLength: 253
                        minLength: 1
                        type: string
                    type: object
                  encryptionKey:
                    description: The Secret with the key that encrypts the data on the volumes. It can only be set when the cluster is created. Without this key, all data is lost.
                    properties:
                      key:
                        description: The key in the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: The name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  mode:
                    default: Required
                    description: Open serves everyone, with or without TLS. Offered does the same, and the nodes use TLS among themselves and report insecure clients. Required accepts only clients that use TLS and authenticate as a KVUser. A change restarts no nodes and interrupts no secure client.
                    enum:
                    - Open
                    - Offered
                    - Required
                    type: string
                  plaintextClients:
                    default: Disabled
                    description: Enabled lets clients authenticate without TLS in the mode Required. Their passwords and data are then readable on the network, unless a service mesh encrypts them. The nodes and the operator still use TLS. A change restarts no nodes.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  rotationGracePeriod:
                    description: 'How long clients have to load a changed Secret of their KVUser. A previous password stays valid for this time, and a new CA is in the Secrets for this time before the nodes use it. Default: 1h.'
                    maxLength: 24
                    pattern: ^([0-9]{1,9}(ms|s|m|h|d))+$
                    type: string
                type: object
              serviceAccount:
                default: {}
                description: The ServiceAccount of the pods.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations of the ServiceAccount that the operator creates.
                    maxProperties: 32
                    type: object
                  name:
                    description: 'The name of an existing ServiceAccount. Default: the operator creates one with the name of the cluster.'
                    maxLength: 253
                    minLength: 1
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'set name or annotations, not both: the operator does not change the annotations of an existing ServiceAccount'
                  rule: '!(has(self.name) && has(self.annotations))'
              spread:
                default: Preferred
                description: 'How strictly nodes are spread over zones and machines: Preferred starts a node also if it has to share a machine. Required does not start it then. Nodes that already run are not restarted. Pools with their own topologySpreadConstraints are not affected.'
                enum:
                - Preferred
                - Required
                type: string
              updates:
                default:
                  allowUnavailable: None
                  clusterVersion: Auto
                  onLeaderTransferTimeout: Wait
                  rollout: Auto
                  timeout: 10m
                description: How nodes are restarted for updates.
                properties:
                  allowUnavailable:
                    default: None
                    description: 'What a restart may make unavailable: None, or SingleReplica for tables with one replica. With None, a node that holds the only replica of a partition is not restarted.'
                    enum:
                    - None
                    - SingleReplica
                    type: string
                  clusterVersion:
                    default: Auto
                    description: Auto raises the cluster version (the version of the data formats and of the protocol between nodes) once all nodes support a newer one. After that, older releases cannot join the cluster. Keep leaves the cluster version unchanged, so that a downgrade stays possible.
                    enum:
                    - Auto
                    - Keep
                    type: string
                  onLeaderTransferTimeout:
                    default: Wait
                    description: 'What to do with a node if its leaders could not be transferred in time: Wait indefinitely, or Proceed and let its partitions elect new leaders, which makes them unavailable for about a second.'
                    enum:
                    - Wait
                    - Proceed
                    type: string
                  rollout:
                    default: Auto
                    description: Auto restarts nodes that need it. Paused restarts and replaces no nodes for a change, even in the middle of an update.
                    enum:
                    - Auto
                    - Paused
                    type: string
                  timeout:
                    default: 10m
                    description: How long a restarted node may take to become ready. After that the change is rolled back. The time in which a node opens its data does not count.
                    maxLength: 24
                    pattern: ^([0-9]{1,9}(ms|s|m|h|d))+$
                    type: string
                  windows:
                    description: 'When nodes may be restarted for changes of the spec, or on request. Default: at any time. Nodes that do not work are restarted and replaced at any time.'
                    items:
                      description: A weekly time in which nodes may be restarted.
                      properties:
                        days:
                          description: 'The days on which the window opens. Default: every day.'
                          items:
                            description: A day of the week.
                            enum:
                            - Monday
                            - Tuesday
                            - Wednesday
                            - Thursday
                            - Friday
                            - Saturday
                            - Sunday
                            type: string
                          maxItems: 7
                          type: array
                          x-kubernetes-list-type: set
                        duration:
                          description: How long the window stays open.
                          maxLength: 24
                          pattern: ^([0-9]{1,9}(ms|s|m|h|d))+$
                          type: string
                        start:
                          description: When the window opens, in UTC, such as 02:00.
                          maxLength: 5
                          pattern: ^([01][0-9]|2[0-3]):[0-5][0-9]$
                          type: string
                      required:
                      - duration
                      - start
                      type: object
                    maxItems: 16
                    type: array
                    x-kubernetes-list-type: atomic
                type: object
              version:
                description: 'The version to run: a tag of the image that the operator was installed with. If neither version nor image is set, the cluster runs the image that it last had without them, initially the operator''s default.'
                maxLength: 128
                pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]*$
                type: string
            required:
            - pools
            type: object
            x-kubernetes-validations:
            - message: 'set image or version, not both: version selects a tag of the operator''s own image, image replaces the whole reference'
              rule: '!(has(self.image) && has(self.version))'
            - message: 'security.encryptionKey can only be set when the cluster is created, because existing files stay as they are: create a new cluster, and copy the data'
              rule: has(self.security.encryptionKey) == has(oldSelf.security.encryptionKey)
            - message: 'restore needs a store: set backup.store or restore.store'
              rule: '!has(self.restore) || has(self.restore.store) || has(self.backup)'
            - message: 'a cluster has between 1 and 100 nodes in all pools; to stop all pods and keep the data, set hibernate: Enabled'
              rule: '[self.pools.map(p, has(p.replicas) ? p.replicas : 0).sum() + (self.pools.all(p, has(p.replicas)) ? 0 : self.replicas)].all(nodes, nodes >= 1 && nodes <= 100)'
            - message: 'each pool has its own replicas, so spec.replicas and kubectl scale have no effect: change the replicas of a pool, or remove them'
              rule: self.replicas == oldSelf.replicas || self.pools.exists(p, !has(p.replicas)) || oldSelf.pools.exists(p, !has(p.replicas))
          status:
            default:
              observedGeneration: -1
            description: The observed state of a cluster.
            properties:
              caRotation:
                description: 'What the replacement of a CA waits for. Absent: none is in progress.'
                type: string
              clusterId:
                description: The id of the cluster. All its volume claims carry it.
                type: string
              clusterVersion:
                description: The version of the data formats and of the protocol between nodes. `spec.updates.clusterVersion` controls when it is raised.
                format: int64
                maximum: 9007199254740992.0
                minimum: -9007199254740992.0
                type: integer
              conditions:
                description: The conditions Ready, Reconciling, Stalled, Available, Degraded, FaultTolerant, Balanced, Secure and BackedUp, and Restored if spec.backup or spec.restore was set.
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      maximum: 9007199254740992.0
                      minimum: -9007199254740992.0
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              currentImage:
                description: The image that all nodes run. During an update, the previous image.
                type: string
              image:
                description: The image for all nodes. If the spec sets none, it was chosen once, so that an operator upgrade restarts no nodes.
                type: string
              metaLeader:
                description: The leader of the meta group.
                type: string
              metricsUpdatedAt:
                description: When the frequently changing metrics (leaders, replicas, bytes) were read. They are updated at most once a minute.
                format: date-time
                type: string
              nodes:
                description: The nodes, by name.
                items:
                  description: The status of a node.
                  properties:
                    diskTotalBytes:
                      description: Total disk space in bytes.
                      format: int64
                      maximum: 9007199254740992.0
                      minimum: -9007199254740992.0
                      type: integer
                    diskUsedBytes:
                      description: Used disk space in bytes.
                      format: int64
                      maximum: 9007199254740992.0
                      minimum: -9007199254740992.0
                      type: integer
                    host:
                      description: The machine that the node runs on.
                      type: string
                    id:
                      description: The id of the node. The id of a removed node is never reused.
                      type: string
                    leaders:
                      description: The number of partitions whose leader is on this node.
                      format: int64
                      maximum: 9007199254740992.0
                      minimum: -9007199254740992.0
                      type: integer
                    name:
                      description: The name of the node's pod.
                      type: string
                    pool:
                      description: The pool of the node.
                      type: string
                    problem:
                      description: The problem of the node, if there is one.
                      type: string
                    replicas:
                      description: The number of replicas on this node.
                      format: int64
                      maximum: 9007199254740992.0
                      minimum: -9007199254740992.0
                      type: integer
                    state:
                      description: The lifecycle state of the node.
                      enum:
                      - Joining
                      - Serving
                      - Draining
                      - Drained
                      - Removed
                      - Lost
                      - Fenced
                      - Unknown
                      type: string
                    version:
                      description: The version that the node runs.
                      type: string
                    zone:
                      description: The zone of the node's machine.
                      type: string
                  required:
                  - name
                  - state
                  type: object
                maxItems: 200
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                maximum: 9007199254740992.0
                minimum: -9007199254740992.0
                type: integer
              operation:
                description: The current operation on the cluster. There is at most one.
                properties:
                  kind:
                    description: The kind of the operation.
                    enum:
                    - Fence
                    - Create
                    - Repair
                    - CleanUp
                    - ScaleDown
                    - ScaleUp
                    - Roll
                    - Rebalance
                    - Hibernate
                    - Delete
                    type: string
                  moves:
                    description: Current and next moves, at most 20.
                    items:
                      type: string
                    maxItems: 20
                    type: array
                    x-kubernetes-list-type: atomic
                  movesDone:
                    description: The number of finished moves.
                    format: int64
                    maximum: 9007199254740992.0
                    minimum: -9007199254740992.0
                    type: integer
                  movesLeft:
                    description: The number of remaining moves.
                    format: int64
                    maximum: 9007199254740992.0
                    minimum: -9007199254740992.0
                    type: integer
                  node:
                    description: The node that the current step affects.
                    type: string
                  startedAt:
                    description: When the operation started.
                    format: date-time
                    type: string
                  step:
                    description: The current step, or what the operation waits for.
                    type: string
                required:
                - kind
                - movesDone
                - movesLeft
                - step
                type: object
              partitions:
                description: A summary of all partitions.
                properties:
                  total:
                    description: The number of partitions.
                    format: int64
                    maximum: 9007199254740992.0
                    minimum: -9007199254740992.0
                    type: integer
                  underReplicated:
                    description: The number of partitions with fewer live replicas than declared.
                    format: int64
                    maximum: 9007199254740992.0
                    minimum: -9007199254740992.0
                    type: integer
                  unhealthy:
                    description: The ids of unhealthy partitions, at most 32.
                    items:
                      format: int64
                      maximum: 9007199254740992.0
                      minimum: -9007199254740992.0
                      type: integer
                    maxItems: 32
                    type: array
                    x-kubernetes-list-type: atomic
                  withoutLeader:
                    description: The number of partitions without a leader. They serve only stale reads.
                    format: int64
                    maximum: 9007199254740992.0
                    minimum: -9007199254740992.0
                    type: integer
                required:
                - total
                - underReplicated
                - withoutLeader
                type: object
              pools:
                description: The pools, including removed pools that are still being drained.
                items:
                  description: The status of a pool.
                  properties:
                    declared:
                      description: The number of declared nodes; 0 if the pool was removed from the spec.
                      format: int32
                      maximum: 2147483647.0
                      minimum: -2147483647.0
                      type: integer
                    name:
                      description: The name of the pool.
                      type: string
                    ready:
                      description: The number of ready nodes.
                      format: int32
                      maximum: 2147483647.0
                      minimum: -2147483647.0
                      type: integer
                    replicas:
                      description: The number of existing nodes.
                      format: int32
                      maximum: 2147483647.0
                      minimum: -2147483647.0
                      type: integer
                    updated:
                      description: The number of nodes that run with the current spec.
                      format: int32
                      maximum: 2147483647.0
                      minimum: -2147483647.0
                      type: integer
                  required:
                  - declared
                  - name
                  - ready
                  - replicas
                  - updated
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              proposedPlan:
                description: The rebalancing plan that waits for approval.
                properties:
                  id:
                    description: The id of the plan. To approve it, set the annotation kv.trilith.dev/approved-plan to this id. Every plan has its own id.
                    type: string
                  moves:
                    description: The first moves of the plan, at most 20.
                    items:
                      type: string
                    maxItems: 20
                    type: array
                    x-kubernetes-list-type: atomic
                  totalMoves:
                    description: The number of moves in the plan.
                    format: int64
                    maximum: 9007199254740992.0
                    minimum: -9007199254740992.0
                    type: integer
                required:
                - id
                - moves
                - totalMoves
                type: object
              readyNodes:
                description: Ready nodes and declared nodes, such as 3/3.
                type: string
              replicas:
                description: The number of existing nodes in the pools that share spec.replicas.
                format: int32
                maximum: 2147483647.0
                minimum: -2147483647.0
                type: integer
              rolledBack:
                description: The last change that was rolled back, because a node did not become ready with it.
                properties:
                  message:
                    description: Why the pod did not become ready, with its last log lines if it crashed.
                    type: string
                  pod:
                    description: The pod that was rejected or did not become ready. It was restarted with the last good template.
                    type: string
                  pool:
                    description: The pool whose change was rolled back.
                    type: string
                required:
                - message
                - pod
                - pool
                type: object
              selector:
                description: The label selector for the pods of these pools. Autoscalers read their metrics.
                type: string
              summary:
                description: The current operation or problem, in a few words.
                type: string
              survives:
                description: The largest failure after which all partitions keep a majority.
                enum:
                - Nothing
                - Machine
                - Zone
                type: string
              version:
                description: The version that all nodes run. During an update, the previous version.
                type: string
            type: object
        required:
        - spec
        title: KVCluster
        type: object
        x-kubernetes-validations:
        - message: the names of the cluster and of each pool must have at most 45 characters together
          rule: self.spec.pools.all(p, size(self.metadata.name) + size(p.name) <= 45)
        - message: 'the name of a cluster must not end with -nodes: that suffix is reserved for the Service of its nodes'
          rule: '!self.metadata.name.endsWith(''-nodes'')'
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
