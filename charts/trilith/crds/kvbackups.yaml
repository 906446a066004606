# Generated from the types in crds/src: UPDATE_CRDS=1 cargo test --workspace --test generated
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kvbackups.kv.trilith.dev
spec:
  group: kv.trilith.dev
  names:
    categories:
    - all
    - trilith
    kind: KVBackup
    plural: kvbackups
    shortNames:
    - kvb
    singular: kvbackup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    - jsonPath: .status.id
      name: Backup
      type: string
    - jsonPath: .status.size
      name: Size
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: A backup of a KVCluster in the same namespace, to the store in its spec.backup. It is created once.
        properties:
          spec:
            description: The desired state of a backup.
            properties:
              cluster:
                description: The KVCluster, in the same namespace. Cannot change.
                maxLength: 43
                minLength: 1
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                type: string
                x-kubernetes-validations:
                - message: 'a backup cannot move to another cluster: create another KVBackup'
                  rule: self == oldSelf
              deletionPolicy:
                default: Retain
                description: 'What happens to the backup when this resource is deleted: Retain or Delete.'
                enum:
                - Retain
                - Delete
                type: string
            required:
            - cluster
            type: object
          status:
            default:
              observedGeneration: -1
            description: The observed state of a backup.
            properties:
              bytes:
                description: The size of all files that the backup needs, in bytes.
                format: int64
                maximum: 9007199254740992.0
                minimum: -9007199254740992.0
                type: integer
              conditions:
                description: The conditions Ready, Reconciling and Stalled. Ready means that the backup is complete.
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
              endedAt:
                description: When the backup was complete or has failed.
                format: date-time
                type: string
              id:
                description: The id of the backup in the store.
                type: string
              moment:
                description: The time of the data.
                format: date-time
                type: string
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                maximum: 9007199254740992.0
                minimum: -9007199254740992.0
                type: integer
              percent:
                description: The progress in percent. It is an estimate.
                format: int32
                maximum: 100.0
                minimum: 0.0
                type: integer
              size:
                description: The same size in readable form, such as 1.2 GiB.
                type: string
              startedAt:
                description: When the backup started.
                format: date-time
                type: string
            type: object
        required:
        - spec
        title: KVBackup
        type: object
    served: true
    storage: true
    subresources:
      status: {}
