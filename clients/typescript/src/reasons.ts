// Code generated from proto/api/src/failure/table.rs. DO NOT EDIT.

export const ROWS = {
  INVALID_REQUEST: { verdict: 'rejected', error: 'InvalidArgument' },
  OVER_LIMIT: { verdict: 'rejected', error: 'OverLimit' },
  CROSS_SLOT: { verdict: 'invalid', error: 'CrossSlot' },
  BAD_CURSOR: { verdict: 'invalid', error: 'BadCursor' },
  BAD_TOKEN: { verdict: 'invalid', error: 'BadToken' },
  NOT_SUPPORTED: { verdict: 'rejected', error: 'InvalidArgument' },
  SEQUENCE_REUSED: { verdict: 'rejected', error: 'SequenceReused' },
  UNAUTHENTICATED: { verdict: 'rejected', error: 'PermissionDenied' },
  PERMISSION_DENIED: { verdict: 'rejected', error: 'PermissionDenied' },
  UNKNOWN_TABLE: { verdict: 'unknown_table', error: 'UnknownTable' },
  UNKNOWN_INDEX: { verdict: 'rejected', error: 'NotFound' },
  NOT_FOUND: { verdict: 'rejected', error: 'NotFound' },
  ALREADY_EXISTS: { verdict: 'rejected', error: 'AlreadyExists' },
  FAILED_PRECONDITION: { verdict: 'rejected', error: 'FailedPrecondition' },
  CONFLICT: { verdict: 'rejected', error: 'FailedPrecondition' },
  WRONG_CLUSTER: { verdict: 'rejected', error: 'FailedPrecondition' },
  INDEX_NOT_READY: { verdict: 'rejected', error: 'FailedPrecondition' },
  SNAPSHOT_EXPIRED: { verdict: 'rejected', error: 'SnapshotExpired' },
  COMPACTED: { verdict: 'invalid', error: 'Compacted' },
  CONDITION_NOT_MET: { verdict: 'invalid', error: 'ConditionNotMet' },
  UNIQUE_VIOLATION: { verdict: 'rejected', error: 'UniqueViolation' },
  VIOLATES_CONSTRAINT: { verdict: 'rejected', error: 'Unsuitable' },
  WRONG_TYPE: { verdict: 'rejected', error: 'WrongType' },
  NO_SUCH_KEY: { verdict: 'rejected', error: 'Unsuitable' },
  NOT_AN_INTEGER: { verdict: 'rejected', error: 'Unsuitable' },
  NOT_A_NUMBER: { verdict: 'rejected', error: 'Unsuitable' },
  OVERFLOW: { verdict: 'rejected', error: 'Unsuitable' },
  NOT_FINITE: { verdict: 'rejected', error: 'Unsuitable' },
  NOT_JSON: { verdict: 'rejected', error: 'Unsuitable' },
  NO_SUCH_PATH: { verdict: 'rejected', error: 'Unsuitable' },
  PATCH_TEST_FAILED: { verdict: 'rejected', error: 'Unsuitable' },
  PATCH_TOO_EXPENSIVE: { verdict: 'rejected', error: 'Unsuitable' },
  RESULT_TOO_LARGE: { verdict: 'rejected', error: 'Unsuitable' },
  RESULT_TOO_DEEP: { verdict: 'rejected', error: 'Unsuitable' },
  DISK_FULL: { verdict: 'busy', error: 'Unavailable' },
  STORAGE_QUOTA: { verdict: 'rejected', error: 'ResourceExhausted' },
  NO_ROOM_FOR_REPLICAS: { verdict: 'rejected', error: 'ResourceExhausted' },
  RATE_LIMIT: { verdict: 'busy', error: 'Unavailable' },
  RATE_QUOTA: { verdict: 'busy', error: 'Unavailable' },
  OVERLOADED: { verdict: 'busy', error: 'Unavailable' },
  WRITE_QUEUE_FULL: { verdict: 'busy', error: 'Unavailable' },
  FORWARD_QUEUE_FULL: { verdict: 'busy', error: 'Unavailable' },
  MEMORY_LIMIT: { verdict: 'busy', error: 'Unavailable' },
  WRITE_DEFERRED: { verdict: 'busy', error: 'Unavailable' },
  TOO_MANY_SNAPSHOTS: { verdict: 'busy', error: 'Unavailable' },
  TOO_MANY_LOGINS: { verdict: 'busy', error: 'Unavailable' },
  NOT_LEADER: { verdict: 'redirected', error: 'Unavailable' },
  WRONG_EPOCH: { verdict: 'redirected', error: 'Unavailable' },
  NO_LEADER: { verdict: 'busy', error: 'Unavailable' },
  NO_METADATA_LEADER: { verdict: 'busy', error: 'Unavailable' },
  NODE_UNREACHABLE: { verdict: 'busy', error: 'Unavailable' },
  NODE_NOT_READY: { verdict: 'busy', error: 'Unavailable' },
  SHUTTING_DOWN: { verdict: 'busy', error: 'Unavailable' },
  NO_CLUSTER: { verdict: 'rejected', error: 'FailedPrecondition' },
  DEADLINE_EXCEEDED: { verdict: 'busy', error: 'DeadlineExceeded' },
  INTERRUPTED: { verdict: 'busy', error: 'Unavailable' },
  BACKUP_NOT_READY: { verdict: 'busy', error: 'Unavailable' },
  EARLIER_REQUEST_FAILED: { verdict: 'busy', error: 'Unavailable' },
  DATA_DAMAGED: { verdict: 'rejected', error: 'Internal' },
  EXECUTION_FAILED: { verdict: 'rejected', error: 'Internal' },
  OUTCOME_UNKNOWN: { verdict: 'ambiguous', error: 'OutcomeUnknown' },
  INCOMPLETE: { verdict: 'ambiguous', error: 'Unavailable' },
  INTERNAL: { verdict: 'failed', error: 'Internal' },
  TABLE_NOT_READY: { verdict: 'rejected', error: 'FailedPrecondition' },
} as const;

/** The cause of an error. */
export type Reason = keyof typeof ROWS;

/** A limit that a request can exceed. */
export type Limit =
  | 'UNSPECIFIED'
  | 'KEY_BYTES'
  | 'VALUE_BYTES'
  | 'BATCH_OPERATIONS'
  | 'BATCH_BYTES'
  | 'READ_BYTES'
  | 'WRITTEN_BYTES'
  | 'REQUEST_BYTES'
  | 'DECODED_REQUEST_BYTES'
  | 'COMMAND_BYTES'
  | 'MESSAGE_BYTES'
  | 'CHANNEL_BYTES'
  | 'SNAPSHOT_TTL'
  | 'WATCH_INTERESTS'
  | 'INDEX_VALUES'
  | 'INDEXES'
  | 'TABLES'
  | 'PARTITIONS'
  | 'ACTIVE_MOVES'
  | 'ALLOCATED_IDS'
  | 'SETTINGS'
  | 'SETTING_NAME_BYTES'
  | 'SETTING_VALUE_BYTES'
  | 'AUTHOR_BYTES'
  | 'USERS'
  | 'OWNER_BYTES'
  | 'GRANTS'
  | 'GRANT_BYTES'
  | 'IDENTITIES'
  | 'IDENTITY_BYTES'
  | 'TOKEN_ISSUER_BYTES'
  | 'DERIVED_BYTES'
  | 'WORK_BYTES'
  | 'MEMORY_BYTES';
