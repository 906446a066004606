# Generated from the types in crds/src: UPDATE_CRDS=1 cargo test --workspace --test generated
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kvtables.kv.trilith.dev
spec:
  group: kv.trilith.dev
  names:
    categories:
    - all
    - trilith
    kind: KVTable
    plural: kvtables
    shortNames:
    - kvt
    singular: kvtable
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .status.partitions
      name: Partitions
      type: integer
    - jsonPath: .spec.replicas
      name: Replicas
      type: integer
    - description: The approximate size of the data, without replication.
      jsonPath: .status.size
      name: Size
      type: string
    - description: The number of keys. It is an estimate if status.keyCount is Estimated.
      jsonPath: .status.keys
      name: Keys
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: A replicated key-value table in a KVCluster of the same namespace.
        properties:
          spec:
            description: The desired state of a table.
            properties:
              buckets:
                default: 64
                description: 'The number of buckets that keys are hashed to: a power of two. It is the maximum number of partitions. Cannot change.'
                enum:
                - 1
                - 2
                - 4
                - 8
                - 16
                - 32
                - 64
                - 128
                - 256
                - 512
                - 1024
                format: int32
                maximum: 2147483647.0
                minimum: -2147483647.0
                type: integer
                x-kubernetes-validations:
                - message: 'the number of buckets cannot change, because keys are stored by bucket: create another table and copy the data'
                  rule: self == oldSelf
              cluster:
                description: The KVCluster that stores the table, in the same namespace. Cannot change.
                maxLength: 43
                minLength: 1
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                type: string
                x-kubernetes-validations:
                - message: 'a table cannot move to another cluster: create another KVTable there'
                  rule: self == oldSelf
              defaultTtl:
                description: 'The TTL of items that are written without one, such as 24h. Default: items do not expire.'
                maxLength: 24
                pattern: ^([0-9]{1,9}(ms|s|m|h|d))+$
                type: string
              deletionPolicy:
                default: Retain
                description: 'What happens to the table when this resource is deleted: Retain or Delete.'
                enum:
                - Retain
                - Delete
                type: string
              history:
                default:
                  backup: Disabled
                  before: Disabled
                  keep: Default
                description: How long the table keeps its changes for watchers. History starts with the first watch.
                properties:
                  backup:
                    default: Disabled
                    description: Enabled also saves all changes in the backup store of the cluster, so that the table can be restored to any time.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  before:
                    default: Disabled
                    description: Enabled adds the previous value to each change. Every write then also needs a read.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  bytes:
                    description: 'The maximum size of the history in each partition, from 1Mi to 64Gi. Default: 64Mi.'
                    maxLength: 17
                    pattern: ^[0-9]{1,15}(Ki|Mi|Gi|Ti|k|M|G|T)?$
                    type: string
                    x-kubernetes-validations:
                    - message: the history of each partition must be between 1Mi and 64Gi
                      rule: quantity(self).compareTo(quantity('1Mi')) >= 0 && quantity(self).compareTo(quantity('64Gi')) <= 0
                  keep:
                    default: Default
                    description: Default keeps 10 minutes and 64Mi of changes in each partition. Bounded uses the limits time and bytes. None keeps no changes, so that the table cannot be watched.
                    enum:
                    - Default
                    - Bounded
                    - None
                    type: string
                  time:
                    description: 'How long changes are kept, from 1s to 30d. The limit bytes can remove them earlier. Default: 10m.'
                    maxLength: 24
                    pattern: ^([0-9]{1,9}(ms|s|m|h|d))+$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'time and bytes require keep: Bounded'
                  rule: self.keep == 'Bounded' || (!has(self.time) && !has(self.bytes))
              indexes:
                description: Secondary indexes over JSON values. A new index is built while the table is in use. The status shows its progress.
                items:
                  description: A secondary index over JSON values.
                  properties:
                    name:
                      description: The name of the index in queries.
                      maxLength: 64
                      minLength: 1
                      pattern: ^[A-Za-z0-9_][A-Za-z0-9_-]*$
                      type: string
                    path:
                      description: The JSON path of the indexed value, such as $.address.city, or $.tags[*] for each element of an array.
                      maxLength: 1024
                      minLength: 1
                      pattern: ^\$
                      type: string
                    sparse:
                      default: Disabled
                      description: Enabled omits items without an indexed value from the index.
                      enum:
                      - Enabled
                      - Disabled
                      type: string
                    type:
                      description: 'The type of the indexed values: String, Number, Bool or Timestamp (a string in RFC 3339 format). Values of other types are not indexed.'
                      enum:
                      - String
                      - Number
                      - Bool
                      - Timestamp
                      type: string
                    unique:
                      default: Disabled
                      description: Enabled rejects a write if another key with the same {tag} has the same indexed value.
                      enum:
                      - Enabled
                      - Disabled
                      type: string
                  required:
                  - name
                  - path
                  - type
                  type: object
                  x-kubernetes-validations:
                  - message: 'an index cannot change: add an index with another name, and remove this one when the new index is ready'
                    rule: self.path == oldSelf.path && self.type == oldSelf.type && self.unique == oldSelf.unique && self.sparse == oldSelf.sparse
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              name:
                description: 'The name of the table for clients. Cannot change. Default: the name of this resource.'
                maxLength: 128
                minLength: 1
                pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]*$
                type: string
              partitions:
                default: 1
                description: The minimum number of partitions. Each has its own leader. The cluster splits a partition when its leader needs more processor time than its node has, and merges quiet ones.
                format: int32
                maximum: 1024.0
                minimum: 1.0
                type: integer
              quota:
                description: 'Limits for the stored bytes and the operations per second. Default: none.'
                properties:
                  bytes:
                    description: The size of one replica of the table on disk, such as 10Gi. Above it, writes that may add data are rejected.
                    maxLength: 17
                    pattern: ^[0-9]{1,15}(Ki|Mi|Gi|Ti|k|M|G|T)?$
                    type: string
                    x-kubernetes-validations:
                    - message: a storage quota must be at least 1Mi
                      rule: quantity(self).compareTo(quantity('1Mi')) >= 0
                  operationsPerSecond:
                    description: The operations per second, over all nodes.
                    format: int32
                    maximum: 2147483647.0
                    minimum: 1.0
                    type: integer
                type: object
              replicas:
                default: 3
                description: 'The number of replicas of each partition: 1, 3, 5 or 7. With 3, one can fail; with 5, two can fail.'
                enum:
                - 1
                - 3
                - 5
                - 7
                format: int32
                maximum: 2147483647.0
                minimum: -2147483647.0
                type: integer
              restore:
                description: Creates a missing table from a backup, {} for the newest saved state. A table that exists is not changed. Any other value than {} applies only if it is set while the table is missing.
                properties:
                  backup:
                    description: 'The id of the backup, in the store of the cluster. Default: the newest one.'
                    maxLength: 64
                    minLength: 1
                    type: string
                  table:
                    description: 'The name of the table in the backup. Default: the name of this table.'
                    maxLength: 128
                    minLength: 1
                    pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]*$
                    type: string
                  to:
                    description: 'A time such as 2026-12-21T11:59:00Z, the name of a mark, or latest. Default: the newest saved state, or the moment of the backup if one is named.'
                    maxLength: 128
                    minLength: 1
                    type: string
                type: object
              split:
                default: {}
                description: How far partitions are split by load and size.
                properties:
                  upTo:
                    description: 'The maximum number of partitions. With the same value as `partitions`, the number never changes by itself. Default: the number of buckets.'
                    format: int32
                    maximum: 1024.0
                    minimum: 1.0
                    type: integer
                type: object
              touchOnRead:
                description: 'Each read extends the remaining TTL of an expiring item to at least this time, such as 30m. Default: reads do not change the TTL.'
                maxLength: 24
                pattern: ^([0-9]{1,9}(ms|s|m|h|d))+$
                type: string
              transactions:
                description: The keys that a transaction may use together.
                enum:
                - OneSlot
                - AnyKeys
                type: string
              values:
                default:
                  constraint: Any
                description: Constraints on the values of the table.
                properties:
                  constraint:
                    default: Any
                    description: Any accepts all values. Json rejects values that are not JSON.
                    enum:
                    - Any
                    - Json
                    type: string
                  schema:
                    description: A JSON Schema, written as JSON, that all values must match. Requires Json. The default draft is 2020-12. References must stay within the schema and must not be circular.
                    maxLength: 65536
                    minLength: 2
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'schema requires constraint: Json'
                  rule: '!has(self.schema) || self.constraint == ''Json'''
            required:
            - cluster
            type: object
            x-kubernetes-validations:
            - message: 'a table cannot have more partitions than buckets: each partition owns whole buckets'
              rule: self.partitions <= self.buckets
            - message: split.upTo is the maximum number of partitions, so it cannot be lower than partitions
              rule: '!has(self.split) || !has(self.split.upTo) || self.partitions <= self.split.upTo'
            - message: 'transactions: AnyKeys keeps the table in one partition: use OneSlot for more partitions'
              rule: '!has(self.transactions) || self.transactions != ''AnyKeys'' || (self.partitions == 1 && (!has(self.split) || !has(self.split.upTo) || self.split.upTo == 1))'
            - message: 'the name of a table cannot change: create another KVTable'
              rule: has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)
          status:
            default:
              observedGeneration: -1
            description: The observed state of a table.
            properties:
              bytes:
                description: The approximate size of the data in bytes, without replication.
                format: int64
                maximum: 9007199254740992.0
                minimum: -9007199254740992.0
                type: integer
              conditions:
                description: The conditions Ready, Reconciling, Stalled and Degraded.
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
              healthyPartitions:
                description: The number of partitions with a leader and all replicas.
                format: int64
                maximum: 9007199254740992.0
                minimum: -9007199254740992.0
                type: integer
              history:
                description: 'The limits of the change history: time, and bytes in each partition.'
                type: string
              indexes:
                description: The status of each index.
                items:
                  description: The status of an index.
                  properties:
                    failure:
                      description: Why the index could not be built.
                      type: string
                    name:
                      description: The name of the index in queries.
                      type: string
                    percent:
                      description: The build progress in percent.
                      format: int32
                      maximum: 100.0
                      minimum: 0.0
                      type: integer
                    state:
                      description: Building, Ready or Failed.
                      enum:
                      - Building
                      - Ready
                      - Failed
                      type: string
                  required:
                  - name
                  - percent
                  - state
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              keyCount:
                description: How the number of keys was determined.
                enum:
                - Exact
                - Estimated
                type: string
              keys:
                description: The number of keys.
                format: int64
                maximum: 9007199254740992.0
                minimum: -9007199254740992.0
                type: integer
              metricsUpdatedAt:
                description: When the frequently changing metrics (bytes, size, keys and operations) were read. They are updated at most once a minute.
                format: date-time
                type: string
              name:
                description: The name of the table for clients.
                type: string
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                maximum: 9007199254740992.0
                minimum: -9007199254740992.0
                type: integer
              observedRestore:
                description: The value of spec.restore when the table last existed. It does not bring back old data again.
                properties:
                  backup:
                    description: 'The id of the backup, in the store of the cluster. Default: the newest one.'
                    maxLength: 64
                    minLength: 1
                    type: string
                  table:
                    description: 'The name of the table in the backup. Default: the name of this table.'
                    maxLength: 128
                    minLength: 1
                    pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]*$
                    type: string
                  to:
                    description: 'A time such as 2026-12-21T11:59:00Z, the name of a mark, or latest. Default: the newest saved state, or the moment of the backup if one is named.'
                    maxLength: 128
                    minLength: 1
                    type: string
                type: object
              operations:
                description: The number of operations of clients that succeeded since the start of each node.
                format: int64
                maximum: 9007199254740992.0
                minimum: -9007199254740992.0
                type: integer
              partitions:
                description: The number of partitions.
                format: int64
                maximum: 9007199254740992.0
                minimum: -9007199254740992.0
                type: integer
              restored:
                description: 'If the table is from a backup: the restored time, the number of items, and what was left out.'
                type: string
              size:
                description: The same size in readable form, such as 1.2 GiB.
                type: string
              tableId:
                description: The id of the table in its cluster. Ids are never reused. It stays if the table is dropped.
                format: int64
                maximum: 9007199254740992.0
                minimum: -9007199254740992.0
                type: integer
              transactions:
                description: The keys that a transaction may use together.
                enum:
                - OneSlot
                - AnyKeys
                type: string
              unhealthyPartitions:
                description: Unhealthy partitions, at most 32.
                items:
                  description: An unhealthy partition.
                  properties:
                    id:
                      description: The id of the partition.
                      format: int64
                      maximum: 9007199254740992.0
                      minimum: -9007199254740992.0
                      type: integer
                    leader:
                      description: The node with the partition's leader, if there is one.
                      type: string
                    liveReplicas:
                      description: The number of live replicas.
                      format: int32
                      maximum: 2147483647.0
                      minimum: -2147483647.0
                      type: integer
                    problem:
                      description: The problem of the partition.
                      type: string
                  required:
                  - id
                  - liveReplicas
                  - problem
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-map-keys:
                - id
                x-kubernetes-list-type: map
            type: object
        required:
        - spec
        title: KVTable
        type: object
    served: true
    storage: true
    subresources:
      status: {}
