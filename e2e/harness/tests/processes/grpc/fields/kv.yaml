# The cases of the service KV. cases.rs describes the format, and runner.rs has the items and the variables.
# The last field of a case is the one under test.

- methods: [Get]
  base: {key: json}
  cases:
  - {key: other, table: other}
  - {key: json}
  - {without_value: true}
  - {paths: [$.n]}
  - {key: expiring, touch_ms: 7200000}

- methods: [Exists]
  base: {key: json}
  cases:
  - {key: other, table: other}
  - {key: json}
  - {stale: true, await_deletion: true}

- methods: [Get, Exists]
  phase: QuorumLost
  cases: [{key: json, stale: true}]

- methods: [Put]
  base: {key: number, value: "6"}
  cases:
  - {table: other}
  - {key: number}
  - {value: "6"}
  - {ttl_ms: 7200000}
  - {expires_at_ms: 1}
  - {content: CONTENT_KIND_TEXT}
  - {content: CONTENT_KIND_JSON}
  - {content: CONTENT_KIND_HASH}

- methods: [Put]
  base: {key: number, value: "6"}
  under: condition
  cases: &conditions
  - {exists: true}
  - {version: $version}

- methods: [Delete]
  base: {key: number}
  cases: [{table: other}, {key: number}]

- methods: [Delete]
  base: {key: number}
  under: condition
  cases: *conditions

- methods: [Modify]
  base: {key: number}
  cases:
  - {add: 1, table: other}
  - {add: 1, key: number}
  - {add: 1}
  - {add_decimal: "0.5"}
  - {key: json, merge_patch: '{"m": 1}'}
  - {key: json, json_patch: '[{"op": "remove", "path": "/n"}]'}
  - {append: x}
  - {overwrite: {value: x, offset: 1}}
  - {overwrite: {value: x}}
  - {replace: {value: x}}
  - {replace: {value: x, content: CONTENT_KIND_TEXT}}
  - {take: {}}
  - {add: 1, return_before: true}

- methods: [Modify]
  base: {key: number, add: 1}
  under: condition
  cases: *conditions

- methods: [Modify]
  base: {key: expiring}
  under: renew.lifetime
  cases: &lifetimes
  - {ttl_ms: 7200000}
  - {expires_at_ms: 99000000000000}
  - {unchanged: {}}
  - {no_expiry: {}}

- methods: [Modify]
  base: {key: expiring, replace: {value: x}}
  under: replace.lifetime
  cases: *lifetimes

- methods: [Modify]
  base: {key: expiring, renew: {lifetime: {ttl_ms: 7200000}}}
  cases:
  - {renew: {keep_version: true}}
  - {renew: {only: ONLY_IF_NO_TTL}}
  - {renew: {only: ONLY_IF_EARLIER}}
  - {key: number, renew: {only: ONLY_IF_TTL}}
  - {key: number, renew: {only: ONLY_IF_LATER}}
  - {key: number, renew: {only: ONLY_IF_TTL_AND_EARLIER}}

- methods: [Copy]
  base: {source: number, destination: absent}
  cases:
  - {table: other}
  - {source: number}
  - {destination: absent}
  - {destination: json, replace: true}
  - {remove_source: true}

- methods: [Txn]
  base: {then: [{modify: {key: number, add: 1}}], otherwise: [{delete: {key: json}}]}
  cases:
  - {table: other}
  - {then: [{delete: {key: json}}]}
  - {compares: {key: absent, exists: true}, otherwise: [{delete: {key: json}}]}
  - {compares: {exists: true, key: number}}
  - {compares: {key: number, exists: true}}
  - {compares: {key: number, version_equals: $version}}
  - {compares: {key: absent, version_below: 1}}
  - {compares: {key: number, value_equals: "5"}}
  - {compares: {key: json, matches: $.n == 1}}
  - {then: [{get: {key: json}}, {get: {key: json2}}], max_read_bytes: 1}

- methods: [Batch]
  base: {operations: [{modify: {key: number, add: 1}}]}
  cases:
  - {table: other}
  - {operations: [{delete: {key: json}}]}
  - {operations: [{delete: {key: number}}, {modify: {key: json, add: 1}}], atomic: true}
  - {operations: [{get: {key: json}}, {get: {key: json2}}], max_read_bytes: 1}

- methods: [Stream]
  cases: [{operations: [{delete: {key: json}}]}]

- methods: [Command]
  base: {arguments: [INCR, number]}
  cases: [{table: other}, {arguments: [INCR, number]}]

# Each request is sent twice.
- methods: [Put, Delete]
  base: {key: number}
  before: &session [[Put, {key: end, sequence: {client_id: $client, number: 2, lowest_unacknowledged: 2}}]]
  cases: &retries
  - {request_id: $id}
  - {sequence: {number: 3, client_id: $client}}
  - {sequence: {client_id: $client, number: 3}}
  - {sequence: {client_id: $client, number: 3, lowest_unacknowledged: 4}}
  - {sequence: {client_id: $client, number: 1, attempt: 1}}
  - {sequence: {client_id: $client, number: 3, attempt: 1, age_ms: 3600000}}
- {methods: [Modify], base: {key: number, add: 1}, before: *session, cases: *retries}
- {methods: [Copy], base: {source: number, destination: absent}, before: *session, cases: *retries}
- {methods: [Txn], base: {then: [{delete: {key: json}}]}, before: *session, cases: *retries}
- {methods: [Batch], base: {operations: [{delete: {key: json}}]}, before: *session, cases: *retries}
- {methods: [Command], base: {arguments: [INCR, number]}, before: *session, cases: *retries}

- methods: [Scan]
  cases:
  - {table: other}
  - {prefix: json}
  - {start: json}
  - {end: json}
  - {limit: 1}
  - {cursor: $scan-cursor}
  - {reverse: true}
  - {keys_only: true}
  - {filter: $.n == 1}
  - {paths: [$.n]}
  - {snapshot_ms: 3600000}

- methods: [Query]
  base: {index: n}
  cases:
  - {table: other}
  - {index: n}
  - {equals: "1"}
  - {any_of: {values: ["1"]}}
  - {index: s, prefix: a}
  - {range: {start: "2"}}
  - {range: {end: "2"}}
  - {missing: {}}
  - {limit: 1}
  - {cursor: $query-cursor}
  - {reverse: true}
  - {keys_only: true}
  - {count: true}
  - {explain: true}
  - {snapshot_ms: 3600000}

- {methods: [Scan], phase: QuorumLost, cases: [{stale: true}]}
- {methods: [Query], phase: QuorumLost, cases: [{index: n, stale: true}]}

- methods: [Watch]
  cases:
  - {begin: {table: other}}
  - {begin: {token: $token}}
  - {begin: {with_items: true}}
  - {begin: {progress_ms: 1}}
  - {begin: {max_events: 1}}
  - {remove: 1}

- methods: [Watch]
  under: begin.interests
  cases: &interests
  - {id: 7}
  - {key: number}
  - {prefix: num}
  - {range: {start: k}}
  - {range: {end: k}}
  - {without_values: true}
  - {before: true}

- {methods: [Watch], under: add, cases: *interests}
