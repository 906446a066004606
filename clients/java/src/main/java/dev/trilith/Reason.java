// Code generated from proto/api/src/failure/table.rs. DO NOT EDIT.
package dev.trilith;

import dev.trilith.RetryPolicy.Verdict;
import dev.trilith.v1.Failure;

/** The cause of an error. */
public enum Reason {
    /** The request is invalid. */
    INVALID_REQUEST(Verdict.REJECTED, Kind.INVALID_ARGUMENT),
    /** A limit is exceeded. */
    OVER_LIMIT(Verdict.REJECTED, Kind.OVER_LIMIT),
    /** The keys of an atomic request are in different slots. */
    CROSS_SLOT(Verdict.INVALID, Kind.CROSS_SLOT),
    /** The cursor does not belong to this scan or query. */
    BAD_CURSOR(Verdict.INVALID, Kind.BAD_CURSOR),
    /** The resume token does not belong to this watch. */
    BAD_TOKEN(Verdict.INVALID, Kind.BAD_TOKEN),
    /** The node does not support the request. */
    NOT_SUPPORTED(Verdict.REJECTED, Kind.INVALID_ARGUMENT),
    /** Another write has used the sequence number or the request id. */
    SEQUENCE_REUSED(Verdict.REJECTED, Kind.SEQUENCE_REUSED),
    /** The credentials are missing, wrong or expired. */
    UNAUTHENTICATED(Verdict.REJECTED, Kind.PERMISSION_DENIED),
    /** The user lacks a right. */
    PERMISSION_DENIED(Verdict.REJECTED, Kind.PERMISSION_DENIED),
    /** The table does not exist. */
    UNKNOWN_TABLE(Verdict.UNKNOWN_TABLE, Kind.UNKNOWN_TABLE),
    /** The index does not exist. */
    UNKNOWN_INDEX(Verdict.REJECTED, Kind.NOT_FOUND),
    /** The node, user, backup or other resource does not exist. */
    NOT_FOUND(Verdict.REJECTED, Kind.NOT_FOUND),
    /** The name is already in use. */
    ALREADY_EXISTS(Verdict.REJECTED, Kind.ALREADY_EXISTS),
    /** The current state of the cluster does not allow the request. */
    FAILED_PRECONDITION(Verdict.REJECTED, Kind.FAILED_PRECONDITION),
    /** The partition map or the settings have changed since the caller read them. */
    CONFLICT(Verdict.REJECTED, Kind.FAILED_PRECONDITION),
    /** The node belongs to another cluster. */
    WRONG_CLUSTER(Verdict.REJECTED, Kind.FAILED_PRECONDITION),
    /** The index is still being built, or its build has failed. */
    INDEX_NOT_READY(Verdict.REJECTED, Kind.FAILED_PRECONDITION),
    /** The read snapshot of the cursor has expired. */
    SNAPSHOT_EXPIRED(Verdict.REJECTED, Kind.SNAPSHOT_EXPIRED),
    /** The changes after the resume token are no longer stored. */
    COMPACTED(Verdict.INVALID, Kind.COMPACTED),
    /** The condition is not met. */
    CONDITION_NOT_MET(Verdict.INVALID, Kind.CONDITION_NOT_MET),
    /** Another key already has this value in a unique index. */
    UNIQUE_VIOLATION(Verdict.REJECTED, Kind.UNIQUE_VIOLATION),
    /** The value violates the value constraint of the table. */
    VIOLATES_CONSTRAINT(Verdict.REJECTED, Kind.UNSUITABLE),
    /** The key holds a collection. */
    WRONG_TYPE(Verdict.REJECTED, Kind.WRONG_TYPE),
    /** The key does not exist. */
    NO_SUCH_KEY(Verdict.REJECTED, Kind.UNSUITABLE),
    /** The stored value is not a 64-bit integer. */
    NOT_AN_INTEGER(Verdict.REJECTED, Kind.UNSUITABLE),
    /** The stored value is not a number. */
    NOT_A_NUMBER(Verdict.REJECTED, Kind.UNSUITABLE),
    /** The sum does not fit into a 64-bit integer. */
    OVERFLOW(Verdict.REJECTED, Kind.UNSUITABLE),
    /** The sum is not finite. */
    NOT_FINITE(Verdict.REJECTED, Kind.UNSUITABLE),
    /** The stored value is not JSON. */
    NOT_JSON(Verdict.REJECTED, Kind.UNSUITABLE),
    /** A path of the patch does not exist in the value. */
    NO_SUCH_PATH(Verdict.REJECTED, Kind.UNSUITABLE),
    /** A test of the patch has failed. */
    PATCH_TEST_FAILED(Verdict.REJECTED, Kind.UNSUITABLE),
    /** The patch needs too much work for this value. */
    PATCH_TOO_EXPENSIVE(Verdict.REJECTED, Kind.UNSUITABLE),
    /** The changed value would exceed the size limit. */
    RESULT_TOO_LARGE(Verdict.REJECTED, Kind.UNSUITABLE),
    /** The changed value would be nested too deeply. */
    RESULT_TOO_DEEP(Verdict.REJECTED, Kind.UNSUITABLE),
    /** The disk of a node with a replica is nearly full. */
    DISK_FULL(Verdict.BUSY, Kind.UNAVAILABLE),
    /** The table has reached its quota of stored bytes. */
    STORAGE_QUOTA(Verdict.REJECTED, Kind.RESOURCE_EXHAUSTED),
    /** The nodes have no memory for more replicas. */
    NO_ROOM_FOR_REPLICAS(Verdict.REJECTED, Kind.RESOURCE_EXHAUSTED),
    /** The user has reached its limit of operations per second. */
    RATE_LIMIT(Verdict.BUSY, Kind.UNAVAILABLE),
    /** The table has reached its quota of operations per second. */
    RATE_QUOTA(Verdict.BUSY, Kind.UNAVAILABLE),
    /** The processors of the node are overloaded. */
    OVERLOADED(Verdict.BUSY, Kind.UNAVAILABLE),
    /** Too many writes are queued on the node. */
    WRITE_QUEUE_FULL(Verdict.BUSY, Kind.UNAVAILABLE),
    /** The leader has too many forwarded operations in progress. */
    FORWARD_QUEUE_FULL(Verdict.BUSY, Kind.UNAVAILABLE),
    /** The node holds too many large requests and responses. */
    MEMORY_LIMIT(Verdict.BUSY, Kind.UNAVAILABLE),
    /** The earlier operations of the batch have filled a log entry. */
    WRITE_DEFERRED(Verdict.BUSY, Kind.UNAVAILABLE),
    /** A node holds its maximum number of read snapshots. */
    TOO_MANY_SNAPSHOTS(Verdict.BUSY, Kind.UNAVAILABLE),
    /** The node has too many passwords to check. */
    TOO_MANY_LOGINS(Verdict.BUSY, Kind.UNAVAILABLE),
    /** This node is not the leader of the partition. */
    NOT_LEADER(Verdict.REDIRECTED, Kind.UNAVAILABLE),
    /** The partition map has changed. */
    WRONG_EPOCH(Verdict.REDIRECTED, Kind.UNAVAILABLE),
    /** No leader of the partition could be reached in time. */
    NO_LEADER(Verdict.BUSY, Kind.UNAVAILABLE),
    /** The metadata leader could not be reached in time. */
    NO_METADATA_LEADER(Verdict.BUSY, Kind.UNAVAILABLE),
    /** Another node that the call needs is unreachable. */
    NODE_UNREACHABLE(Verdict.BUSY, Kind.UNAVAILABLE),
    /** This node cannot serve requests at present. */
    NODE_NOT_READY(Verdict.BUSY, Kind.UNAVAILABLE),
    /** This node is shutting down, or is cut off from its cluster. */
    SHUTTING_DOWN(Verdict.BUSY, Kind.UNAVAILABLE),
    /** This node belongs to no cluster yet. */
    NO_CLUSTER(Verdict.REJECTED, Kind.FAILED_PRECONDITION),
    /** The deadline passed during a read, or before the request was complete. */
    DEADLINE_EXCEEDED(Verdict.BUSY, Kind.DEADLINE_EXCEEDED),
    /** A concurrent change has interrupted a read. */
    INTERRUPTED(Verdict.BUSY, Kind.UNAVAILABLE),
    /** The call needs a step of a backup that is not complete. */
    BACKUP_NOT_READY(Verdict.BUSY, Kind.UNAVAILABLE),
    /** An earlier request of the pipeline was refused, or has an unknown outcome. */
    EARLIER_REQUEST_FAILED(Verdict.BUSY, Kind.UNAVAILABLE),
    /** The stored data is damaged. */
    DATA_DAMAGED(Verdict.REJECTED, Kind.INTERNAL),
    /** The node had an internal error before it changed anything. */
    EXECUTION_FAILED(Verdict.REJECTED, Kind.INTERNAL),
    /** It is not known whether the request was executed. */
    OUTCOME_UNKNOWN(Verdict.AMBIGUOUS, Kind.OUTCOME_UNKNOWN),
    /** An admin call has begun, but a node did not complete its part in time. */
    INCOMPLETE(Verdict.AMBIGUOUS, Kind.UNAVAILABLE),
    /** The node had an internal error. */
    INTERNAL(Verdict.FAILED, Kind.INTERNAL),
    /** The table was created, but is not ready yet. */
    TABLE_NOT_READY(Verdict.REJECTED, Kind.FAILED_PRECONDITION),
    ;

    /** The class of the exception. */
    enum Kind {
        ALREADY_EXISTS,
        BAD_CURSOR,
        BAD_TOKEN,
        COMPACTED,
        CONDITION_NOT_MET,
        CROSS_SLOT,
        DEADLINE_EXCEEDED,
        FAILED_PRECONDITION,
        INTERNAL,
        INVALID_ARGUMENT,
        NOT_FOUND,
        OUTCOME_UNKNOWN,
        OVER_LIMIT,
        PERMISSION_DENIED,
        RESOURCE_EXHAUSTED,
        SEQUENCE_REUSED,
        SNAPSHOT_EXPIRED,
        UNAVAILABLE,
        UNIQUE_VIOLATION,
        UNKNOWN_TABLE,
        UNSUITABLE,
        WRONG_TYPE
    }

    final Verdict verdict;
    final Kind kind;

    Reason(Verdict verdict, Kind kind) {
        this.verdict = verdict;
        this.kind = kind;
    }

    /** Returns null if the failure is not from a node, or has a newer reason. */
    static Reason of(Failure failure) {
        return switch (failure.getDetail().getReason()) {
            case REASON_INVALID_REQUEST -> INVALID_REQUEST;
            case REASON_OVER_LIMIT -> OVER_LIMIT;
            case REASON_CROSS_SLOT -> CROSS_SLOT;
            case REASON_BAD_CURSOR -> BAD_CURSOR;
            case REASON_BAD_TOKEN -> BAD_TOKEN;
            case REASON_NOT_SUPPORTED -> NOT_SUPPORTED;
            case REASON_SEQUENCE_REUSED -> SEQUENCE_REUSED;
            case REASON_UNAUTHENTICATED -> UNAUTHENTICATED;
            case REASON_PERMISSION_DENIED -> PERMISSION_DENIED;
            case REASON_UNKNOWN_TABLE -> UNKNOWN_TABLE;
            case REASON_UNKNOWN_INDEX -> UNKNOWN_INDEX;
            case REASON_NOT_FOUND -> NOT_FOUND;
            case REASON_ALREADY_EXISTS -> ALREADY_EXISTS;
            case REASON_FAILED_PRECONDITION -> FAILED_PRECONDITION;
            case REASON_CONFLICT -> CONFLICT;
            case REASON_WRONG_CLUSTER -> WRONG_CLUSTER;
            case REASON_INDEX_NOT_READY -> INDEX_NOT_READY;
            case REASON_SNAPSHOT_EXPIRED -> SNAPSHOT_EXPIRED;
            case REASON_COMPACTED -> COMPACTED;
            case REASON_CONDITION_NOT_MET -> CONDITION_NOT_MET;
            case REASON_UNIQUE_VIOLATION -> UNIQUE_VIOLATION;
            case REASON_VIOLATES_CONSTRAINT -> VIOLATES_CONSTRAINT;
            case REASON_WRONG_TYPE -> WRONG_TYPE;
            case REASON_NO_SUCH_KEY -> NO_SUCH_KEY;
            case REASON_NOT_AN_INTEGER -> NOT_AN_INTEGER;
            case REASON_NOT_A_NUMBER -> NOT_A_NUMBER;
            case REASON_OVERFLOW -> OVERFLOW;
            case REASON_NOT_FINITE -> NOT_FINITE;
            case REASON_NOT_JSON -> NOT_JSON;
            case REASON_NO_SUCH_PATH -> NO_SUCH_PATH;
            case REASON_PATCH_TEST_FAILED -> PATCH_TEST_FAILED;
            case REASON_PATCH_TOO_EXPENSIVE -> PATCH_TOO_EXPENSIVE;
            case REASON_RESULT_TOO_LARGE -> RESULT_TOO_LARGE;
            case REASON_RESULT_TOO_DEEP -> RESULT_TOO_DEEP;
            case REASON_DISK_FULL -> DISK_FULL;
            case REASON_STORAGE_QUOTA -> STORAGE_QUOTA;
            case REASON_NO_ROOM_FOR_REPLICAS -> NO_ROOM_FOR_REPLICAS;
            case REASON_RATE_LIMIT -> RATE_LIMIT;
            case REASON_RATE_QUOTA -> RATE_QUOTA;
            case REASON_OVERLOADED -> OVERLOADED;
            case REASON_WRITE_QUEUE_FULL -> WRITE_QUEUE_FULL;
            case REASON_FORWARD_QUEUE_FULL -> FORWARD_QUEUE_FULL;
            case REASON_MEMORY_LIMIT -> MEMORY_LIMIT;
            case REASON_WRITE_DEFERRED -> WRITE_DEFERRED;
            case REASON_TOO_MANY_SNAPSHOTS -> TOO_MANY_SNAPSHOTS;
            case REASON_TOO_MANY_LOGINS -> TOO_MANY_LOGINS;
            case REASON_NOT_LEADER -> NOT_LEADER;
            case REASON_WRONG_EPOCH -> WRONG_EPOCH;
            case REASON_NO_LEADER -> NO_LEADER;
            case REASON_NO_METADATA_LEADER -> NO_METADATA_LEADER;
            case REASON_NODE_UNREACHABLE -> NODE_UNREACHABLE;
            case REASON_NODE_NOT_READY -> NODE_NOT_READY;
            case REASON_SHUTTING_DOWN -> SHUTTING_DOWN;
            case REASON_NO_CLUSTER -> NO_CLUSTER;
            case REASON_DEADLINE_EXCEEDED -> DEADLINE_EXCEEDED;
            case REASON_INTERRUPTED -> INTERRUPTED;
            case REASON_BACKUP_NOT_READY -> BACKUP_NOT_READY;
            case REASON_EARLIER_REQUEST_FAILED -> EARLIER_REQUEST_FAILED;
            case REASON_DATA_DAMAGED -> DATA_DAMAGED;
            case REASON_EXECUTION_FAILED -> EXECUTION_FAILED;
            case REASON_OUTCOME_UNKNOWN -> OUTCOME_UNKNOWN;
            case REASON_INCOMPLETE -> INCOMPLETE;
            case REASON_INTERNAL -> INTERNAL;
            case REASON_TABLE_NOT_READY -> TABLE_NOT_READY;
            case REASON_UNSPECIFIED, UNRECOGNIZED -> null;
        };
    }
}
