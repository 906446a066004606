# The cases of the service Admin, in the format of kv.yaml. They run in this order, on three nodes with a backup.

- {methods: [Init], phase: Admin, cases: [{cluster: $cluster}]}
- {methods: [Join], phase: Admin, cases: [{address: "127.0.0.1:1"}]}
- {methods: [Status, ListEvents], phase: Admin, only: /local, cases: [{source: STATUS_SOURCE_ASKED_NODE}]}
- {methods: [Map], phase: Admin, only: /cluster, cases: [{watch: true}]}
- {methods: [SetClusterVersion], phase: Admin, cases: [{version: 1}]}
- {methods: [Scrub], phase: Admin, only: /status/started_ms, cases: [{force: true}, {start: true}]}

- methods: [ListEvents]
  phase: Admin
  only: /events/1/kind
  cases: [{kinds: [KIND_USER]}, {after_ms: 99000000000000}, {limit: 1}]

- methods: [ListSlowOperations]
  phase: Admin
  only: /operations/1/node
  cases: [{table: unused}, {node: node-2}, {limit: 1}]

- {methods: [Top], phase: Admin, only: /missing_nodes, cases: [{table: unused}, {limit: 51}]}
- {methods: [DescribeTable], phase: Admin, only: /table/name, cases: [{name: other}]}
- {methods: [DescribeTable], phase: Admin, only: /keys, cases: [{count_keys: KEY_COUNTING_EXACT}]}
- {methods: [ListPartitions], phase: Admin, only: /partitions/0/table_name, cases: [{table: other}]}

- methods: [CreateTable]
  phase: Admin
  before: &drop [[DropTable, {name: new}]]
  base: {name: new}
  cases:
  - {name: new}
  - {partitions: 2}
  - {replicas: 1}
  - {buckets: 4}
  - {owner: ann}
  - {max_partitions: 2}

- methods: [CreateTable]
  phase: Admin
  before: *drop
  base: {name: new}
  under: options
  cases: &options
  - {default_ttl_ms: 1000}
  - {history: {keep: KEEP_OFF}}
  - {history: {keep: KEEP_BOUNDED, keep_bytes: 2000000, keep_ms: 2000}}
  - {history: {keep: KEEP_BOUNDED, keep_ms: 2000, keep_bytes: 2000000}}
  - {history: {before: true}}
  - {history: {backup: true}}
  - {values: {constraint: CONSTRAINT_JSON_ONLY}}
  - {values: {constraint: CONSTRAINT_JSON_ONLY, schema: '{"type": "object"}'}}
  - {touch_on_read_ms: 1000}
  - {max_bytes: 1000000000}
  - {max_rate: 1000}
  - {transactions: TRANSACTIONS_ANY_KEYS}

- methods: [CreateTable]
  phase: Admin
  before: *drop
  base: {name: new, indexes: &index {name: n, path: $.n}}
  under: indexes
  cases: &indexes
  - {id: 5}
  - {name: n}
  - {path: $.n}
  - {type: INDEX_TYPE_NUMBER}
  - {unique: true}
  - {sparse: true}

- methods: [CreateTable]
  phase: NodeLost
  only: /table/name
  cases: [{name: single, owner: ann, wait: true}]

- methods: [AlterTable]
  phase: Admin
  before: &recreate
  - [DropTable, {name: new}]
  - [CreateTable, {name: new}]
  base: {name: new}
  cases:
  - {name: new}
  - {replicas: 1}
  - {drop_indexes: [unknown]}
  - {partitions: 2}
  - {max_partitions: 2}

- {methods: [AlterTable], phase: Admin, before: *recreate, base: {name: new}, under: options, cases: *options}

- methods: [AlterTable]
  phase: Admin
  before: *recreate
  base: {name: new, add_indexes: *index}
  under: add_indexes
  cases: *indexes

- {methods: [DropTable], phase: Admin, cases: [{name: new}]}

- methods: [PutUser]
  phase: Admin
  before: &user
  - [DropUser, {name: ann}]
  - [PutUser, {name: ann, credential: {token_sha256: $hash}}]
  after: [[ListUsers, {}], [CurrentUser, {}]]
  base: {name: ann}
  cases:
  - {name: ann}
  - {grants: {grants: {rights: [RIGHT_WRITE], table: other}}}
  - {grants: {grants: {rights: [RIGHT_WRITE], table: other, prefix: a}}}
  - {grants: {grants: {rights: [RIGHT_WRITE]}}}
  - {revoke: true, credential: {token_sha256: $hash}}
  - {credential: {password_argon2id: &argon2id "$argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHQ$aGFzaGhhc2hoYXNo"}}
  - {credential: {token_sha256: $hash, service_account: "system:serviceaccount:shop:ann"}}
  - {credential: {token_sha256: $hash, certificate_name: ann.example.com}}
  - {revoke: true}
  - {max_rate: 1000}
  - {identities: {identities: {service_account: "system:serviceaccount:shop:ann"}}}
  - {identities: {identities: {certificate_name: ann.example.com}}}
  - {owner: bob}
  - {identities: {identities: {certificate_name: ann.example.com, token_sha256: $hash}}}
  - {identities: {identities: {certificate_name: ann.example.com, password_argon2id: *argon2id}}}

- {methods: [DropUser], phase: Admin, before: *user, after: [[ListUsers, {}]], cases: [{name: ann}]}

- methods: [PutTokenIssuer]
  phase: Admin
  base:
    token_issuer:
      issuer: kubernetes
      audience: trilith
      # The public key of RFC 7517, appendix A.1.
      keys: &keys >-
        {"keys": [{"kty": "EC", "crv": "P-256", "kid": "1", "x": "MKBCTNIcKUSDii11ySs3526iDZ8AiTo7Tu6KPAqv7D4",
        "y": "4Etl6SRW2YiLUrN5vfvVHuhp7x8PxltmWWlbbM4IFyM"}]}
  under: token_issuer
  cases: [{issuer: kubernetes}, {audience: trilith}, {keys: *keys}]

- methods: [ChangeSettings]
  phase: Admin
  before: [[ChangeSettings, {settings: {name: backup_keep}}]]
  only: /settings/settings
  base: {settings: {name: backup_keep, value: last=3}}
  cases:
  - {settings: {name: backup_keep}}
  - {settings: {value: last=3}}
  - {by: ann}
  - {expected_version: 1000000}
  - {declared_in: a file}

- methods: [VerifyBackup, TestBackup, RestoreCluster]
  phase: Admin
  only: /nothing
  under: source
  cases: &sources
  - {store: "file:///nowhere"}
  - {cluster: $node-1}
  - {backup: unknown}
  - {cluster_name: unknown}

- {methods: [ListBackups], phase: Admin, only: /backups/0/source, under: source, cases: *sources}
- {methods: [RestoreTable], phase: Admin, base: {name: other}, under: source, cases: *sources}
- {methods: [RestoreTable], phase: Admin, base: {name: other}, cases: [{name: other}, {table: unknown}, {to: unknown}]}
- {methods: [RestoreTable], phase: Admin, only: /restore/start, cases: [{name: $id, table: other, start: a}]}
- {methods: [RestoreTable], phase: Admin, only: /restore/end, cases: [{name: $id, table: other, end: z}]}
- {methods: [RestoreCluster], phase: Admin, cases: [{to: unknown}]}
- {methods: [GetJob, DeleteBackup], phase: Admin, cases: [{id: unknown}]}
- {methods: [MarkBackup], phase: Admin, cases: [{name: mark}]}
- {methods: [CheckBackupStore], phase: Admin, cases: [{store: $store}]}
- {methods: [VerifyBackup], phase: NodeLost, only: /damages, cases: [{after_files: 1000}]}

- methods: [CompactNode]
  phase: Admin
  only: /nothing
  base: {node: node-1}
  cases: [{node: node-1}, {table: unknown}, {table: other, position: z}]

- methods: [StartMoves]
  phase: Admin
  base: {moves: {partition: $partition}}
  cases:
  - {moves: {add: {to_node: $node-2}, partition: $partition}}
  - {moves: {add: {to_node: $node-2}}}
  - moves:
    - {partition: $partition, transfer: {from_node: $node-2, to_node: $node-1}}
    - {partition: $partition, add: {to_node: $node-2}}
    map_revision: 1
  - {moves: {partition: $single, replace: {from_node: $node-1, to_node: $node-2, replica: $replica-of-single}}}
  - {moves: {replace: {replica: $replica-of-node-3, to_node: $node-2, from_node: $node-3}}}
  - {moves: {replace: {replica: $replica-of-node-3, from_node: $node-3, to_node: $node-2}}}
  - {moves: {remove: {from_node: $node-2, replica: $replica-of-node-3}}}
  - {moves: {remove: {replica: $replica-of-node-3, from_node: $node-2}}}
  - {moves: {transfer: {to_node: $node-1, from_node: $node-2}}}
  - {moves: {transfer: {from_node: $node-2, to_node: $node-1}}}

- {methods: [CancelMove], phase: Admin, cases: [{id: 1000}]}

- methods: [CanRestart, TransferLeaders, DrainNode, UndrainNode, RemoveNode]
  phase: Admin
  cases: [{node: node-3}]

- methods: [Recover]
  phase: NodeLost
  only: /unaffected
  base: {lost: [node-3]}
  cases: [{lost: [node-3]}, {plan: 1}, {accept_empty: true}]

- methods: [RecoverMetadata]
  phase: QuorumLost
  cases: [{cluster: $cluster}, {cluster: $cluster, lost: [$node-2]}]
