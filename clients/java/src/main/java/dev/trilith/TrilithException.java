package dev.trilith;

import dev.trilith.v1.ErrorDetail;
import dev.trilith.v1.Failure;
import io.grpc.Status;
import java.util.Optional;

/**
 * The error of a call. Each kind that an application can act on is a nested class. Except after
 * {@link OutcomeUnknown}, it is certain that nothing was done. Only a script keeps the writes before its
 * {@link Command} error.
 *
 * <p>Results such as "no such key" or "the condition did not hold" are values, not errors.
 */
public abstract class TrilithException extends RuntimeException {
    private String operation = "";
    private Reason reason;

    private TrilithException(String message) {
        super(message);
    }

    /** The cause. Empty: the error is not from a node, or this client does not know its reason. */
    public Optional<Reason> reason() {
        return Optional.ofNullable(this instanceof OutcomeUnknown ? Reason.OUTCOME_UNKNOWN : reason);
    }

    /**
     * The operation at which a transaction or an atomic batch was rolled back, such as {@code then[1]} or
     * {@code operations[0]}.
     */
    public Optional<String> operation() {
        return operation.isEmpty() ? Optional.empty() : Optional.of(operation);
    }

    /** The request or an option is invalid. */
    public static final class InvalidArgument extends TrilithException {
        InvalidArgument(String message) {
            super(message);
        }
    }

    /** A limit was exceeded. */
    public static final class OverLimit extends TrilithException {
        private final dev.trilith.v1.OverLimit detail;

        OverLimit(String message, dev.trilith.v1.OverLimit detail) {
            super(message);
            this.detail = detail;
        }

        /** What exceeds its limit. */
        public Limit what() {
            return detail.getWhat() == dev.trilith.v1.Limit.UNRECOGNIZED
                    ? Limit.UNSPECIFIED
                    : Limit.valueOf(detail.getWhat().name().substring("LIMIT_".length()));
        }

        /** The limit. */
        public long limit() {
            return detail.getLimit();
        }

        /** The actual size. */
        public long actual() {
            return detail.getActual();
        }
    }

    /** The keys are in different slots. Give keys that change together a common {@code {tag}}. */
    public static final class CrossSlot extends TrilithException {
        CrossSlot(String message) {
            super(message);
        }
    }

    /** The table does not exist. */
    public static final class UnknownTable extends TrilithException {
        private final String table;

        UnknownTable(String message, String table) {
            super(message);
            this.table = table;
        }

        /** The name of the table. */
        public String table() {
            return table;
        }
    }

    /** The object, such as an index, does not exist. */
    public static final class NotFound extends TrilithException {
        NotFound(String message) {
            super(message);
        }
    }

    /** The object to create exists already. */
    public static final class AlreadyExists extends TrilithException {
        AlreadyExists(String message) {
            super(message);
        }
    }

    /** The new or the stored value has the wrong type, or violates a constraint of the table. */
    public static sealed class Unsuitable extends TrilithException {
        Unsuitable(String message) {
            super(message);
        }
    }

    /** The key holds a collection, which only {@link Table#command} reads and changes. */
    public static final class WrongType extends Unsuitable {
        WrongType(String message) {
            super(message);
        }
    }

    /** Another key with the same {@code {tag}} has the same value in a unique index. */
    public static final class UniqueViolation extends TrilithException {
        private final dev.trilith.v1.UniqueViolation detail;

        UniqueViolation(String message, dev.trilith.v1.UniqueViolation detail) {
            super(message);
            this.detail = detail;
        }

        /** The name of the index. */
        public String index() {
            return detail.getIndex();
        }

        /** The other key. */
        public byte[] key() {
            return detail.getKey().toByteArray();
        }
    }

    /** The condition of an operation in a transaction or an atomic batch does not hold. */
    public static final class ConditionNotMet extends TrilithException {
        final long currentVersion;

        ConditionNotMet(String message, long currentVersion) {
            super(message);
            this.currentVersion = currentVersion;
        }
    }

    /** A Redis command has replied with an error. */
    public static final class Command extends TrilithException {
        Command(String message) {
            super(message);
        }

        /** The first word of the message, such as {@code WRONGTYPE}. */
        public String code() {
            return getMessage().split(" ", 2)[0];
        }
    }

    /** The state of the cluster does not allow the operation. */
    public static final class FailedPrecondition extends TrilithException {
        FailedPrecondition(String message) {
            super(message);
        }
    }

    /** A quota or the capacity of the cluster is reached. */
    public static final class ResourceExhausted extends TrilithException {
        ResourceExhausted(String message) {
            super(message);
        }
    }

    /** The user is not allowed to do this, or has not authenticated. */
    public static final class PermissionDenied extends TrilithException {
        PermissionDenied(String message) {
            super(message);
        }
    }

    /** The read snapshot of a scan or query has expired. Start it again. */
    public static final class SnapshotExpired extends TrilithException {
        SnapshotExpired(String message) {
            super(message);
        }
    }

    /** The cursor is invalid or belongs to another request. */
    public static final class BadCursor extends TrilithException {
        BadCursor(String message) {
            super(message);
        }
    }

    /** The resume token is invalid or belongs to another table. */
    public static final class BadToken extends TrilithException {
        BadToken(String message) {
            super(message);
        }
    }

    /** The changes after the resume token are no longer available. Start the watch again with all items. */
    public static final class Compacted extends TrilithException {
        private final dev.trilith.v1.Compacted detail;

        Compacted(String message, dev.trilith.v1.Compacted detail) {
            super(message);
            this.detail = detail;
        }

        /** The partition. */
        public long partition() {
            return detail.getPartition();
        }

        /** The watch requested the changes after this revision. */
        public long requested() {
            return detail.getRequested();
        }

        /** Changes after this revision are available. */
        public long oldest() {
            return detail.getOldest();
        }
    }

    /** Another write has used the same client id and sequence number: two processes share one client. */
    public static final class SequenceReused extends TrilithException {
        SequenceReused(String message) {
            super(message);
        }
    }

    /** No node could run the operation within the deadline. */
    public static final class Unavailable extends TrilithException {
        Unavailable(String why) {
            super("unavailable: " + why);
        }
    }

    /** There was no response within the deadline. Only reads end this way. */
    public static final class DeadlineExceeded extends TrilithException {
        DeadlineExceeded(String why) {
            super("no response within the deadline: " + why);
        }
    }

    /**
     * It is unknown whether the write was applied, and it may still be applied later. A new call is
     * another write: read the key first, or use a {@link Condition}.
     */
    public static final class OutcomeUnknown extends TrilithException {
        OutcomeUnknown(String why) {
            super("the outcome is unknown: " + why);
        }
    }

    /** An unexpected error of the node. */
    public static final class Internal extends TrilithException {
        Internal(String message) {
            super("internal error of the node: " + message);
        }
    }

    /** Converts the error of a node, without the history of the call. */
    static TrilithException of(Failure failure) {
        TrilithException error = ofReason(failure);
        error.reason = Reason.of(failure);
        error.operation = failure.getDetail().getFailedOperation();
        return error;
    }

    private static TrilithException ofReason(Failure failure) {
        String message = failure.getMessage();
        ErrorDetail detail = failure.getDetail();
        Reason reason = Reason.of(failure);
        if (reason == null) {
            return of(Status.fromCodeValue(failure.getCode()).getCode(), message);
        }
        return switch (reason.kind) {
            case OVER_LIMIT -> new OverLimit(message, detail.getOverLimit());
            case UNKNOWN_TABLE -> new UnknownTable(message, detail.getUnknownTable().getTable());
            case CROSS_SLOT -> new CrossSlot(message);
            case BAD_CURSOR -> new BadCursor(message);
            case SNAPSHOT_EXPIRED -> new SnapshotExpired(message);
            case BAD_TOKEN -> new BadToken(message);
            case COMPACTED -> new Compacted(message, detail.getCompacted());
            case ALREADY_EXISTS -> new AlreadyExists(message);
            case OUTCOME_UNKNOWN -> new OutcomeUnknown(detail.getOutcomeUnknown().getWhy());
            case CONDITION_NOT_MET ->
                    new ConditionNotMet(message, detail.getConditionNotMet().getCurrentVersion());
            case UNIQUE_VIOLATION -> new UniqueViolation(message, detail.getUniqueViolation());
            case SEQUENCE_REUSED -> new SequenceReused(message);
            case UNAVAILABLE -> new Unavailable(message);
            case UNSUITABLE -> new Unsuitable(message);
            case WRONG_TYPE -> new WrongType(message);
            case FAILED_PRECONDITION -> new FailedPrecondition(message);
            case NOT_FOUND -> new NotFound(message);
            case INVALID_ARGUMENT -> new InvalidArgument(message);
            case PERMISSION_DENIED -> new PermissionDenied(message);
            case RESOURCE_EXHAUSTED -> new ResourceExhausted(message);
            case DEADLINE_EXCEEDED -> new DeadlineExceeded(message);
            case INTERNAL -> new Internal(message);
        };
    }

    private static TrilithException of(Status.Code code, String message) {
        return switch (code) {
            case INVALID_ARGUMENT, OUT_OF_RANGE -> new InvalidArgument(message);
            case UNIMPLEMENTED -> new InvalidArgument("the node does not support this call: it may run an"
                    + " older version, or this is not its port for clients (" + message + ")");
            case NOT_FOUND -> new NotFound(message);
            case ALREADY_EXISTS -> new AlreadyExists(message);
            case FAILED_PRECONDITION -> new FailedPrecondition(message);
            case RESOURCE_EXHAUSTED -> new ResourceExhausted(message);
            case PERMISSION_DENIED, UNAUTHENTICATED -> new PermissionDenied(message);
            case UNAVAILABLE, ABORTED, CANCELLED -> new Unavailable(message);
            case DEADLINE_EXCEEDED -> new DeadlineExceeded(message);
            case OK, UNKNOWN, INTERNAL, DATA_LOSS -> new Internal(message);
        };
    }
}
