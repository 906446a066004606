package dev.trilith;

import com.google.protobuf.Any;
import com.google.protobuf.InvalidProtocolBufferException;
import dev.trilith.v1.ErrorDetail;
import dev.trilith.v1.NotLeader;
import io.grpc.Status;

/**
 * Decides what follows a failed attempt. Pure functions: no clock, no randomness, no network.
 *
 * <p>If a retried write is rejected, its first attempt may still have been applied. So an ambiguous
 * outcome stays ambiguous until a node returns the result. {@code clients/contract/retry.json} has the
 * decisions as a table, which all clients are tested with.
 */
final class RetryPolicy {
    private static final long MIN_BACKOFF_MILLIS = 20;
    private static final long MAX_BACKOFF_MILLIS = 1000;
    /** Later redirects are delayed, because nodes that redirect in circles are still electing a leader. */
    private static final int MAX_IMMEDIATE_REDIRECTS = 3;
    /** A new table is not known to all nodes immediately. */
    private static final int MAX_UNKNOWN_TABLE_RETRIES = 4;

    private RetryPolicy() {}

    /** The effect of running a call twice. */
    enum Effect {
        /** None. */
        READ_ONLY,
        /** The same as running it once, by its nature. */
        IDEMPOTENT,
        /** The same as running it once, because the write has a sequence number. */
        SEQUENCED,
        /** Another one than running it once. */
        NOT_IDEMPOTENT;

        /** The effect of a call for keys. */
        static Effect of(boolean isWrite) {
            return isWrite ? SEQUENCED : READ_ONLY;
        }
    }

    enum FailureKind {
        /** There was no connection, so the request was not sent. */
        NOT_SENT,
        /** The request may have been sent, and there was no response. */
        NO_RESPONSE,
        /** A node responded with an error. */
        REJECTED
    }

    /** The failure of an attempt. Without a response, {@code error} has only a message. */
    record Failure(FailureKind kind, dev.trilith.v1.Failure error) {
        static Failure withoutResponse(FailureKind kind, String why) {
            return new Failure(kind, dev.trilith.v1.Failure.newBuilder().setMessage(why).build());
        }

        /** Converts a gRPC status. {@code details} are the bytes of {@code grpc-status-details-bin}. */
        static Failure rejected(int code, String message, byte[] details) {
            var error = dev.trilith.v1.Failure.newBuilder().setCode(code).setMessage(message);
            try {
                for (Any detail : com.google.rpc.Status.parseFrom(details).getDetailsList()) {
                    if (detail.is(ErrorDetail.class)) {
                        error.setDetail(detail.unpack(ErrorDetail.class));
                        break;
                    }
                }
            } catch (InvalidProtocolBufferException e) {
                // The code and the message are enough to decide.
            }
            return new Failure(FailureKind.REJECTED, error.build());
        }

        /** Returns null if the failure is not from a node, or has a newer reason. */
        Reason reason() {
            return Reason.of(error);
        }

        long retryDelayMillis() {
            return Integer.toUnsignedLong(error.getDetail().getRetryAfterMs());
        }

        /** Whether the attempt may have been applied. */
        boolean isAmbiguous() {
            Verdict verdict = verdict();
            return verdict == Verdict.AMBIGUOUS || verdict == Verdict.FAILED;
        }

        /** Whether the node got no result in time. It may be cut off, so another one should be tried. */
        boolean isWithoutResult() {
            return kind != FailureKind.REJECTED
                    || verdict() == Verdict.AMBIGUOUS
                    || reason() == Reason.DEADLINE_EXCEEDED;
        }

        private Verdict verdict() {
            if (kind != FailureKind.REJECTED) {
                return kind == FailureKind.NOT_SENT ? Verdict.BUSY : Verdict.AMBIGUOUS;
            }
            if (!error.getDetail().getFailedOperation().isEmpty()) {
                // The partition gives this answer to every attempt.
                return Verdict.INVALID;
            }
            if (reason() == null) {
                return switch (Status.fromCodeValue(error.getCode()).getCode()) {
                    case UNAVAILABLE, DEADLINE_EXCEEDED, CANCELLED, ABORTED -> Verdict.AMBIGUOUS;
                    case OK, UNKNOWN, INTERNAL, DATA_LOSS -> Verdict.FAILED;
                    default -> Verdict.REJECTED;
                };
            }
            NotLeader hint = error.getDetail().getNotLeader();
            boolean isNamed = !hint.getLeaderAddress().isEmpty() || !hint.getLeaderNode().isEmpty();
            return reason() == Reason.NOT_LEADER && !isNamed ? Verdict.BUSY : reason().verdict;
        }

        private String why() {
            String why = error.getDetail().getOutcomeUnknown().getWhy();
            return why.isEmpty() ? error.getMessage() : why;
        }
    }

    /** What a failure says about whether the attempt was applied. */
    enum Verdict {
        /** Not applied. Every node would reject it again, whatever the state and the settings. */
        INVALID,
        /** This attempt was not applied, but an earlier one at another node may have been. */
        REJECTED,
        /** Not applied. Another node is responsible. */
        REDIRECTED,
        /** Not applied. Retry it later or at another node. */
        BUSY,
        /** Not applied. Another node may know the table. */
        UNKNOWN_TABLE,
        /** It may have been applied. */
        AMBIGUOUS,
        /** The node had an internal error. It may have been applied, but a retry is of no use. */
        FAILED
    }

    /** The failures of one call. */
    static final class History {
        private int ambiguous;
        private int failed;
        private int redirects;
        private int unknownTable;

        void record(Failure failure) {
            failed++;
            if (failure.isAmbiguous()) {
                ambiguous++;
            }
            Reason reason = failure.reason();
            if (reason == Reason.NOT_LEADER || reason == Reason.WRONG_EPOCH) {
                redirects++;
            } else if (reason == Reason.UNKNOWN_TABLE) {
                unknownTable++;
            }
        }

        /** The history of one operation of a request that this failure ended. */
        History with(Failure failure) {
            var history = new History();
            history.ambiguous = ambiguous;
            history.record(failure);
            return history;
        }

        /** The number of attempts that may have been applied. */
        int ambiguous() {
            return ambiguous;
        }

        /** The number of failed attempts. */
        int failed() {
            return failed;
        }
    }

    /**
     * The next step: the error for the caller, or another attempt if it is null. With a backoff, the
     * attempt waits for {@link #backoff}, but at least {@code minDelayMillis}.
     */
    record Decision(TrilithException error, boolean hasBackoff, long minDelayMillis) {
        private static final Decision RETRY_IMMEDIATELY = new Decision(null, false, 0);
        private static final Decision RETRY_WITH_BACKOFF = new Decision(null, true, 0);

        private static Decision giveUp(TrilithException error) {
            return new Decision(error, false, 0);
        }
    }

    /** Decides what to do after a failed attempt. {@code history} includes it. */
    static Decision decide(Effect effect, History history, Failure failure) {
        return switch (failure.verdict()) {
            case REDIRECTED -> history.redirects > MAX_IMMEDIATE_REDIRECTS
                    ? Decision.RETRY_WITH_BACKOFF
                    : Decision.RETRY_IMMEDIATELY;
            // Another endpoint may accept the connection.
            case BUSY -> failure.kind() == FailureKind.NOT_SENT && history.failed == 1
                    ? Decision.RETRY_IMMEDIATELY
                    : new Decision(null, true, failure.retryDelayMillis());
            case UNKNOWN_TABLE -> history.unknownTable <= MAX_UNKNOWN_TABLE_RETRIES
                    ? Decision.RETRY_WITH_BACKOFF
                    : Decision.giveUp(finalError(effect, history, failure));
            case AMBIGUOUS -> effect == Effect.NOT_IDEMPOTENT
                    ? Decision.giveUp(finalError(effect, history, failure))
                    : Decision.RETRY_WITH_BACKOFF;
            // Only another node can say whether the write was applied.
            case FAILED -> effect == Effect.SEQUENCED
                    ? Decision.RETRY_WITH_BACKOFF
                    : Decision.giveUp(finalError(effect, history, failure));
            case INVALID, REJECTED -> Decision.giveUp(finalError(effect, history, failure));
        };
    }

    /** The error for the caller if there is no time for another attempt. */
    static TrilithException finalError(Effect effect, History history, Failure failure) {
        boolean isAnswer = effect == Effect.READ_ONLY || switch (failure.verdict()) {
            case INVALID -> true;
            // If a repeated idempotent call is rejected, its effect has certainly not been reached.
            case REJECTED, UNKNOWN_TABLE, FAILED -> effect == Effect.IDEMPOTENT;
            case REDIRECTED, BUSY, AMBIGUOUS -> false;
        };
        if (history.ambiguous > 0 && !isAnswer) {
            String earlier = "an earlier attempt may have been applied; the last attempt failed: ";
            String prefix = failure.verdict() == Verdict.AMBIGUOUS ? "" : earlier;
            return new TrilithException.OutcomeUnknown(prefix + failure.why());
        }
        if (failure.kind() == FailureKind.NO_RESPONSE) {
            return new TrilithException.DeadlineExceeded(failure.why());
        }
        // A read has no unknown outcome.
        boolean isUnavailable = failure.kind() == FailureKind.NOT_SENT
                || failure.reason() == Reason.OUTCOME_UNKNOWN;
        return isUnavailable
                ? new TrilithException.Unavailable(failure.why())
                : TrilithException.of(failure.error());
    }

    /**
     * The delay after this number of failed attempts. {@code jitter} (from 0 to 1) spreads it, so that
     * callers that failed together do not retry together.
     */
    static long backoff(int failed, double jitter) {
        long doubled = MIN_BACKOFF_MILLIS << Math.min(Math.max(failed - 1, 0), 10);
        return Math.round(Math.min(doubled, MAX_BACKOFF_MILLIS) * (0.5 + jitter));
    }
}
