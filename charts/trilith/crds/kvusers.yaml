# Generated from the types in crds/src: UPDATE_CRDS=1 cargo test --workspace --test generated
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  labels:
    servicebinding.io/provisioned-service: 'true'
  name: kvusers.kv.trilith.dev
spec:
  group: kv.trilith.dev
  names:
    categories:
    - all
    - trilith
    kind: KVUser
    plural: kvusers
    shortNames:
    - kvu
    singular: kvuser
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - description: Whether the cluster accepts the user.
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.binding.name
      name: Secret
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: A user of a KVCluster in the same namespace. Its secret is in the Secret NAME-trilith.
        properties:
          spec:
            description: The desired state of a user.
            properties:
              authentication:
                description: 'How the user authenticates. Default: with a generated password.'
                properties:
                  certificates:
                    description: DNS names and URIs in client certificates, whose CAs are in spec.security.certificates.users of the KVCluster. Each belongs to one user of the cluster.
                    items:
                      maxLength: 384
                      minLength: 1
                      type: string
                    maxItems: 4
                    type: array
                    x-kubernetes-list-type: set
                  passwordSecret:
                    description: A Secret in the same namespace whose key password has the password. A change applies within five minutes, and the previous password expires after the rotationGracePeriod of the cluster.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                  serviceAccounts:
                    description: ServiceAccounts, as NAME in the same namespace or as NAMESPACE/NAME. Their pods authenticate with a projected token for the audience trilith/NAMESPACE/CLUSTER, with the namespace of the cluster. Each belongs to one user of the cluster.
                    items:
                      maxLength: 317
                      minLength: 1
                      pattern: ^([a-z0-9]([-a-z0-9]*[a-z0-9])?/)?[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                      type: string
                    maxItems: 4
                    type: array
                    x-kubernetes-list-type: set
                type: object
              cluster:
                description: The KVCluster, in the same namespace. Cannot change.
                maxLength: 43
                minLength: 1
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                type: string
                x-kubernetes-validations:
                - message: 'a user cannot move to another cluster: create another KVUser there'
                  rule: self == oldSelf
              grants:
                description: The rights of the user. They add up. Without any, the user can only read metrics and the state of the cluster.
                items:
                  description: Rights on a table, or on a part of it.
                  properties:
                    prefix:
                      description: 'Only keys that begin with this text. Default: all keys.'
                      maxLength: 256
                      minLength: 1
                      type: string
                    rights:
                      description: Read, Write, Alter (create, change and drop the table) or Admin (all rights; for all tables also nodes, settings and users).
                      items:
                        description: A right.
                        enum:
                        - Read
                        - Write
                        - Alter
                        - Admin
                        type: string
                      maxItems: 4
                      minItems: 1
                      type: array
                      x-kubernetes-list-type: set
                    table:
                      description: 'The name of the table for clients. Default: all tables.'
                      maxLength: 128
                      minLength: 1
                      pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]*$
                      type: string
                  required:
                  - rights
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-type: atomic
              maxRate:
                description: 'The maximum number of operations per second on each node. Default: no limit.'
                format: int32
                maximum: 2147483647.0
                minimum: 1.0
                type: integer
              secret:
                description: The labels and annotations of the Secret NAME-trilith, and its copy in another namespace.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations, for example for a program that replicates Secrets.
                    maxProperties: 32
                    type: object
                  copyTo:
                    description: 'Another namespace that gets the data of the Secret. It must have a Secret NAME-trilith with the annotation kv.trilith.dev/copy-of: NAMESPACE/NAME of this KVUser. Cannot change once it is set.'
                    maxLength: 63
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional labels. Those of the operator have precedence.
                    maxProperties: 32
                    type: object
                type: object
            required:
            - cluster
            type: object
          status:
            default:
              observedGeneration: -1
            description: The observed state of a user.
            properties:
              binding:
                description: The Secret with the address and the credentials, as in the Service Binding specification. If it is deleted, a generated password is rotated.
                properties:
                  name:
                    description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                    type: string
                required:
                - name
                type: object
              conditions:
                description: The conditions Ready, Reconciling and Stalled.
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
              copiedTo:
                description: The namespace that has received a copy of the Secret. From then on, secret.copyTo cannot change.
                type: string
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                maximum: 9007199254740992.0
                minimum: -9007199254740992.0
                type: integer
              previousPasswordExpiresAt:
                description: 'When the previous password stops working, also on open connections. Absent: only the current one is valid.'
                format: date-time
                type: string
            type: object
        required:
        - spec
        title: KVUser
        type: object
        x-kubernetes-validations:
        - message: the name of a user has at most 128 characters
          rule: size(self.metadata.name) <= 128
        - message: 'secret.copyTo cannot change, because that namespace would still know the password: delete the KVUser to end its access'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.copiedTo) || !has(oldSelf.spec.secret) || !has(oldSelf.spec.secret.copyTo) || (has(self.spec.secret) && has(self.spec.secret.copyTo) && self.spec.secret.copyTo == oldSelf.spec.secret.copyTo)'
    served: true
    storage: true
    subresources:
      status: {}
