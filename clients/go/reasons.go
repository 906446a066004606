// Code generated from proto/api/src/failure/table.rs. DO NOT EDIT.

package trilith

import "trilith.dev/client/internal/wire"

// The reasons of errors.
const (
	// The request is invalid.
	ReasonInvalidRequest Reason = "INVALID_REQUEST"
	// A limit is exceeded.
	ReasonOverLimit Reason = "OVER_LIMIT"
	// The keys of an atomic request are in different slots.
	ReasonCrossSlot Reason = "CROSS_SLOT"
	// The cursor does not belong to this scan or query.
	ReasonBadCursor Reason = "BAD_CURSOR"
	// The resume token does not belong to this watch.
	ReasonBadToken Reason = "BAD_TOKEN"
	// The node does not support the request.
	ReasonNotSupported Reason = "NOT_SUPPORTED"
	// Another write has used the sequence number or the request id.
	ReasonSequenceReused Reason = "SEQUENCE_REUSED"
	// The credentials are missing, wrong or expired.
	ReasonUnauthenticated Reason = "UNAUTHENTICATED"
	// The user lacks a right.
	ReasonPermissionDenied Reason = "PERMISSION_DENIED"
	// The table does not exist.
	ReasonUnknownTable Reason = "UNKNOWN_TABLE"
	// The index does not exist.
	ReasonUnknownIndex Reason = "UNKNOWN_INDEX"
	// The node, user, backup or other resource does not exist.
	ReasonNotFound Reason = "NOT_FOUND"
	// The name is already in use.
	ReasonAlreadyExists Reason = "ALREADY_EXISTS"
	// The current state of the cluster does not allow the request.
	ReasonFailedPrecondition Reason = "FAILED_PRECONDITION"
	// The partition map or the settings have changed since the caller read them.
	ReasonConflict Reason = "CONFLICT"
	// The node belongs to another cluster.
	ReasonWrongCluster Reason = "WRONG_CLUSTER"
	// The index is still being built, or its build has failed.
	ReasonIndexNotReady Reason = "INDEX_NOT_READY"
	// The read snapshot of the cursor has expired.
	ReasonSnapshotExpired Reason = "SNAPSHOT_EXPIRED"
	// The changes after the resume token are no longer stored.
	ReasonCompacted Reason = "COMPACTED"
	// The condition is not met.
	ReasonConditionNotMet Reason = "CONDITION_NOT_MET"
	// Another key already has this value in a unique index.
	ReasonUniqueViolation Reason = "UNIQUE_VIOLATION"
	// The value violates the value constraint of the table.
	ReasonViolatesConstraint Reason = "VIOLATES_CONSTRAINT"
	// The key holds a collection.
	ReasonWrongType Reason = "WRONG_TYPE"
	// The key does not exist.
	ReasonNoSuchKey Reason = "NO_SUCH_KEY"
	// The stored value is not a 64-bit integer.
	ReasonNotAnInteger Reason = "NOT_AN_INTEGER"
	// The stored value is not a number.
	ReasonNotANumber Reason = "NOT_A_NUMBER"
	// The sum does not fit into a 64-bit integer.
	ReasonOverflow Reason = "OVERFLOW"
	// The sum is not finite.
	ReasonNotFinite Reason = "NOT_FINITE"
	// The stored value is not JSON.
	ReasonNotJson Reason = "NOT_JSON"
	// A path of the patch does not exist in the value.
	ReasonNoSuchPath Reason = "NO_SUCH_PATH"
	// A test of the patch has failed.
	ReasonPatchTestFailed Reason = "PATCH_TEST_FAILED"
	// The patch needs too much work for this value.
	ReasonPatchTooExpensive Reason = "PATCH_TOO_EXPENSIVE"
	// The changed value would exceed the size limit.
	ReasonResultTooLarge Reason = "RESULT_TOO_LARGE"
	// The changed value would be nested too deeply.
	ReasonResultTooDeep Reason = "RESULT_TOO_DEEP"
	// The disk of a node with a replica is nearly full.
	ReasonDiskFull Reason = "DISK_FULL"
	// The table has reached its quota of stored bytes.
	ReasonStorageQuota Reason = "STORAGE_QUOTA"
	// The nodes have no memory for more replicas.
	ReasonNoRoomForReplicas Reason = "NO_ROOM_FOR_REPLICAS"
	// The user has reached its limit of operations per second.
	ReasonRateLimit Reason = "RATE_LIMIT"
	// The table has reached its quota of operations per second.
	ReasonRateQuota Reason = "RATE_QUOTA"
	// The processors of the node are overloaded.
	ReasonOverloaded Reason = "OVERLOADED"
	// Too many writes are queued on the node.
	ReasonWriteQueueFull Reason = "WRITE_QUEUE_FULL"
	// The leader has too many forwarded operations in progress.
	ReasonForwardQueueFull Reason = "FORWARD_QUEUE_FULL"
	// The node holds too many large requests and responses.
	ReasonMemoryLimit Reason = "MEMORY_LIMIT"
	// The earlier operations of the batch have filled a log entry.
	ReasonWriteDeferred Reason = "WRITE_DEFERRED"
	// A node holds its maximum number of read snapshots.
	ReasonTooManySnapshots Reason = "TOO_MANY_SNAPSHOTS"
	// The node has too many passwords to check.
	ReasonTooManyLogins Reason = "TOO_MANY_LOGINS"
	// This node is not the leader of the partition.
	ReasonNotLeader Reason = "NOT_LEADER"
	// The partition map has changed.
	ReasonWrongEpoch Reason = "WRONG_EPOCH"
	// No leader of the partition could be reached in time.
	ReasonNoLeader Reason = "NO_LEADER"
	// The metadata leader could not be reached in time.
	ReasonNoMetadataLeader Reason = "NO_METADATA_LEADER"
	// Another node that the call needs is unreachable.
	ReasonNodeUnreachable Reason = "NODE_UNREACHABLE"
	// This node cannot serve requests at present.
	ReasonNodeNotReady Reason = "NODE_NOT_READY"
	// This node is shutting down, or is cut off from its cluster.
	ReasonShuttingDown Reason = "SHUTTING_DOWN"
	// This node belongs to no cluster yet.
	ReasonNoCluster Reason = "NO_CLUSTER"
	// The deadline passed during a read, or before the request was complete.
	ReasonDeadlineExceeded Reason = "DEADLINE_EXCEEDED"
	// A concurrent change has interrupted a read.
	ReasonInterrupted Reason = "INTERRUPTED"
	// The call needs a step of a backup that is not complete.
	ReasonBackupNotReady Reason = "BACKUP_NOT_READY"
	// An earlier request of the pipeline was refused, or has an unknown outcome.
	ReasonEarlierRequestFailed Reason = "EARLIER_REQUEST_FAILED"
	// The stored data is damaged.
	ReasonDataDamaged Reason = "DATA_DAMAGED"
	// The node had an internal error before it changed anything.
	ReasonExecutionFailed Reason = "EXECUTION_FAILED"
	// It is not known whether the request was executed.
	ReasonOutcomeUnknown Reason = "OUTCOME_UNKNOWN"
	// An admin call has begun, but a node did not complete its part in time.
	ReasonIncomplete Reason = "INCOMPLETE"
	// The node had an internal error.
	ReasonInternal Reason = "INTERNAL"
	// The table was created, but is not ready yet.
	ReasonTableNotReady Reason = "TABLE_NOT_READY"
)

// The limits that a request can exceed.
const (
	// The length of the key in bytes.
	LimitKeyBytes LimitName = "KEY_BYTES"
	// The length of the value in bytes.
	LimitValueBytes LimitName = "VALUE_BYTES"
	// The number of operations.
	LimitBatchOperations LimitName = "BATCH_OPERATIONS"
	// The size of the batch in bytes.
	LimitBatchBytes LimitName = "BATCH_BYTES"
	// The size of the values that a batch or transaction reads in bytes.
	LimitReadBytes LimitName = "READ_BYTES"
	// The size of the written data and the replies in bytes.
	LimitWrittenBytes LimitName = "WRITTEN_BYTES"
	// The size of the request in bytes.
	LimitRequestBytes LimitName = "REQUEST_BYTES"
	// The memory of the decoded request in bytes.
	LimitDecodedRequestBytes LimitName = "DECODED_REQUEST_BYTES"
	// The size of the command in bytes.
	LimitCommandBytes LimitName = "COMMAND_BYTES"
	// The length of the message in bytes.
	LimitMessageBytes LimitName = "MESSAGE_BYTES"
	// The length of the channel or pattern in bytes.
	LimitChannelBytes LimitName = "CHANNEL_BYTES"
	// The snapshot TTL in milliseconds.
	LimitSnapshotTtl LimitName = "SNAPSHOT_TTL"
	// The number of interests of a watch.
	LimitWatchInterests LimitName = "WATCH_INTERESTS"
	// The number of values of an item in an index.
	LimitIndexValues LimitName = "INDEX_VALUES"
	// The number of indexes of a table.
	LimitIndexes LimitName = "INDEXES"
	// The number of tables.
	LimitTables LimitName = "TABLES"
	// The number of partitions.
	LimitPartitions LimitName = "PARTITIONS"
	// The number of active moves.
	LimitActiveMoves LimitName = "ACTIVE_MOVES"
	// The number of ids in one command.
	LimitAllocatedIds LimitName = "ALLOCATED_IDS"
	// The number of settings.
	LimitSettings LimitName = "SETTINGS"
	// The number of bytes of a setting's name.
	LimitSettingNameBytes LimitName = "SETTING_NAME_BYTES"
	// The number of bytes of a setting's value.
	LimitSettingValueBytes LimitName = "SETTING_VALUE_BYTES"
	// The number of bytes of the author.
	LimitAuthorBytes LimitName = "AUTHOR_BYTES"
	// The number of users.
	LimitUsers LimitName = "USERS"
	// The number of bytes of an owner.
	LimitOwnerBytes LimitName = "OWNER_BYTES"
	// The number of grants of a user.
	LimitGrants LimitName = "GRANTS"
	// The number of bytes of a grant.
	LimitGrantBytes LimitName = "GRANT_BYTES"
	// The number of identities of a user.
	LimitIdentities LimitName = "IDENTITIES"
	// The number of bytes of an identity.
	LimitIdentityBytes LimitName = "IDENTITY_BYTES"
	// The number of bytes of a token issuer.
	LimitTokenIssuerBytes LimitName = "TOKEN_ISSUER_BYTES"
	// The size of the changed index entries and the replaced data in bytes.
	LimitDerivedBytes LimitName = "DERIVED_BYTES"
	// The work of the command or transaction in bytes.
	LimitWorkBytes LimitName = "WORK_BYTES"
	// The memory of the command in bytes.
	LimitMemoryBytes LimitName = "MEMORY_BYTES"
)

func rowOf(failure *wire.Failure) row {
	switch failure.GetDetail().GetReason() {
	case wire.Reason_REASON_INVALID_REQUEST:
		return row{ReasonInvalidRequest, refused, ErrInvalidArgument}
	case wire.Reason_REASON_OVER_LIMIT:
		return row{ReasonOverLimit, refused, ErrOverLimit}
	case wire.Reason_REASON_CROSS_SLOT:
		return row{ReasonCrossSlot, invalid, ErrCrossSlot}
	case wire.Reason_REASON_BAD_CURSOR:
		return row{ReasonBadCursor, invalid, ErrBadCursor}
	case wire.Reason_REASON_BAD_TOKEN:
		return row{ReasonBadToken, invalid, ErrBadToken}
	case wire.Reason_REASON_NOT_SUPPORTED:
		return row{ReasonNotSupported, refused, ErrInvalidArgument}
	case wire.Reason_REASON_SEQUENCE_REUSED:
		return row{ReasonSequenceReused, refused, ErrSequenceReused}
	case wire.Reason_REASON_UNAUTHENTICATED:
		return row{ReasonUnauthenticated, refused, ErrPermissionDenied}
	case wire.Reason_REASON_PERMISSION_DENIED:
		return row{ReasonPermissionDenied, refused, ErrPermissionDenied}
	case wire.Reason_REASON_UNKNOWN_TABLE:
		return row{ReasonUnknownTable, tableUnknown, ErrUnknownTable}
	case wire.Reason_REASON_UNKNOWN_INDEX:
		return row{ReasonUnknownIndex, refused, ErrNotFound}
	case wire.Reason_REASON_NOT_FOUND:
		return row{ReasonNotFound, refused, ErrNotFound}
	case wire.Reason_REASON_ALREADY_EXISTS:
		return row{ReasonAlreadyExists, refused, ErrAlreadyExists}
	case wire.Reason_REASON_FAILED_PRECONDITION:
		return row{ReasonFailedPrecondition, refused, ErrFailedPrecondition}
	case wire.Reason_REASON_CONFLICT:
		return row{ReasonConflict, refused, ErrFailedPrecondition}
	case wire.Reason_REASON_WRONG_CLUSTER:
		return row{ReasonWrongCluster, refused, ErrFailedPrecondition}
	case wire.Reason_REASON_INDEX_NOT_READY:
		return row{ReasonIndexNotReady, refused, ErrFailedPrecondition}
	case wire.Reason_REASON_SNAPSHOT_EXPIRED:
		return row{ReasonSnapshotExpired, refused, ErrSnapshotExpired}
	case wire.Reason_REASON_COMPACTED:
		return row{ReasonCompacted, invalid, ErrCompacted}
	case wire.Reason_REASON_CONDITION_NOT_MET:
		return row{ReasonConditionNotMet, invalid, ErrConditionNotMet}
	case wire.Reason_REASON_UNIQUE_VIOLATION:
		return row{ReasonUniqueViolation, refused, ErrUniqueViolation}
	case wire.Reason_REASON_VIOLATES_CONSTRAINT:
		return row{ReasonViolatesConstraint, refused, ErrUnsuitable}
	case wire.Reason_REASON_WRONG_TYPE:
		return row{ReasonWrongType, refused, ErrWrongType}
	case wire.Reason_REASON_NO_SUCH_KEY:
		return row{ReasonNoSuchKey, refused, ErrUnsuitable}
	case wire.Reason_REASON_NOT_AN_INTEGER:
		return row{ReasonNotAnInteger, refused, ErrUnsuitable}
	case wire.Reason_REASON_NOT_A_NUMBER:
		return row{ReasonNotANumber, refused, ErrUnsuitable}
	case wire.Reason_REASON_OVERFLOW:
		return row{ReasonOverflow, refused, ErrUnsuitable}
	case wire.Reason_REASON_NOT_FINITE:
		return row{ReasonNotFinite, refused, ErrUnsuitable}
	case wire.Reason_REASON_NOT_JSON:
		return row{ReasonNotJson, refused, ErrUnsuitable}
	case wire.Reason_REASON_NO_SUCH_PATH:
		return row{ReasonNoSuchPath, refused, ErrUnsuitable}
	case wire.Reason_REASON_PATCH_TEST_FAILED:
		return row{ReasonPatchTestFailed, refused, ErrUnsuitable}
	case wire.Reason_REASON_PATCH_TOO_EXPENSIVE:
		return row{ReasonPatchTooExpensive, refused, ErrUnsuitable}
	case wire.Reason_REASON_RESULT_TOO_LARGE:
		return row{ReasonResultTooLarge, refused, ErrUnsuitable}
	case wire.Reason_REASON_RESULT_TOO_DEEP:
		return row{ReasonResultTooDeep, refused, ErrUnsuitable}
	case wire.Reason_REASON_DISK_FULL:
		return row{ReasonDiskFull, busy, ErrUnavailable}
	case wire.Reason_REASON_STORAGE_QUOTA:
		return row{ReasonStorageQuota, refused, ErrResourceExhausted}
	case wire.Reason_REASON_NO_ROOM_FOR_REPLICAS:
		return row{ReasonNoRoomForReplicas, refused, ErrResourceExhausted}
	case wire.Reason_REASON_RATE_LIMIT:
		return row{ReasonRateLimit, busy, ErrUnavailable}
	case wire.Reason_REASON_RATE_QUOTA:
		return row{ReasonRateQuota, busy, ErrUnavailable}
	case wire.Reason_REASON_OVERLOADED:
		return row{ReasonOverloaded, busy, ErrUnavailable}
	case wire.Reason_REASON_WRITE_QUEUE_FULL:
		return row{ReasonWriteQueueFull, busy, ErrUnavailable}
	case wire.Reason_REASON_FORWARD_QUEUE_FULL:
		return row{ReasonForwardQueueFull, busy, ErrUnavailable}
	case wire.Reason_REASON_MEMORY_LIMIT:
		return row{ReasonMemoryLimit, busy, ErrUnavailable}
	case wire.Reason_REASON_WRITE_DEFERRED:
		return row{ReasonWriteDeferred, busy, ErrUnavailable}
	case wire.Reason_REASON_TOO_MANY_SNAPSHOTS:
		return row{ReasonTooManySnapshots, busy, ErrUnavailable}
	case wire.Reason_REASON_TOO_MANY_LOGINS:
		return row{ReasonTooManyLogins, busy, ErrUnavailable}
	case wire.Reason_REASON_NOT_LEADER:
		return row{ReasonNotLeader, redirected, ErrUnavailable}
	case wire.Reason_REASON_WRONG_EPOCH:
		return row{ReasonWrongEpoch, redirected, ErrUnavailable}
	case wire.Reason_REASON_NO_LEADER:
		return row{ReasonNoLeader, busy, ErrUnavailable}
	case wire.Reason_REASON_NO_METADATA_LEADER:
		return row{ReasonNoMetadataLeader, busy, ErrUnavailable}
	case wire.Reason_REASON_NODE_UNREACHABLE:
		return row{ReasonNodeUnreachable, busy, ErrUnavailable}
	case wire.Reason_REASON_NODE_NOT_READY:
		return row{ReasonNodeNotReady, busy, ErrUnavailable}
	case wire.Reason_REASON_SHUTTING_DOWN:
		return row{ReasonShuttingDown, busy, ErrUnavailable}
	case wire.Reason_REASON_NO_CLUSTER:
		return row{ReasonNoCluster, refused, ErrFailedPrecondition}
	case wire.Reason_REASON_DEADLINE_EXCEEDED:
		return row{ReasonDeadlineExceeded, busy, ErrDeadlineExceeded}
	case wire.Reason_REASON_INTERRUPTED:
		return row{ReasonInterrupted, busy, ErrUnavailable}
	case wire.Reason_REASON_BACKUP_NOT_READY:
		return row{ReasonBackupNotReady, busy, ErrUnavailable}
	case wire.Reason_REASON_EARLIER_REQUEST_FAILED:
		return row{ReasonEarlierRequestFailed, busy, ErrUnavailable}
	case wire.Reason_REASON_DATA_DAMAGED:
		return row{ReasonDataDamaged, refused, ErrInternal}
	case wire.Reason_REASON_EXECUTION_FAILED:
		return row{ReasonExecutionFailed, refused, ErrInternal}
	case wire.Reason_REASON_OUTCOME_UNKNOWN:
		return row{ReasonOutcomeUnknown, ambiguous, ErrOutcomeUnknown}
	case wire.Reason_REASON_INCOMPLETE:
		return row{ReasonIncomplete, ambiguous, ErrUnavailable}
	case wire.Reason_REASON_INTERNAL:
		return row{ReasonInternal, failed, ErrInternal}
	case wire.Reason_REASON_TABLE_NOT_READY:
		return row{ReasonTableNotReady, refused, ErrFailedPrecondition}
	default:
		return rowOfCode(failure.GetCode())
	}
}
