package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.RetryPolicy.Decision;
import dev.trilith.RetryPolicy.Effect;
import dev.trilith.RetryPolicy.Failure;
import dev.trilith.RetryPolicy.History;
import dev.trilith.v1.Sequence;
import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;

/** The attempts of one call, from the first one to the result. Does what {@link RetryPolicy} decides. */
final class Attempts {
    /** Nodes store responses for ten minutes by their own clocks. The difference allows for clock skew. */
    private static final Duration MAX_WRITE_AGE = Duration.ofMinutes(5);
    /**
     * A retry starts only if this time is left, or a tenth of the call's time if that is less. A later
     * retry could time out before its response, and replace a definite error with an unknown outcome.
     */
    private static final long RETRY_MARGIN_MILLIS = 200;

    private final Cluster cluster;
    private final String table;
    private final ByteString key;
    private final Effect effect;
    /** Null unless the call is sequenced. */
    private final Sequences.Ticket ticket;
    private final long started = System.nanoTime();
    private final long allowedNanos;
    private final History history = new History();
    private long attemptStarted = started;
    private Duration attemptTimeout;
    /** The node of the last attempt. */
    private String lastNode;
    /** The leader that the last response named. */
    private String redirect;
    /** Whether another node should be tried, because the last one is busy or not responsible. */
    private boolean avoidsLastNode;
    private volatile Attempt<?, ?> current;
    private volatile boolean isCancelled;

    /** A call for the leader of a key, or for any node if the key is null. */
    Attempts(AsyncTable table, ByteString key, Effect effect, Duration deadline) {
        this(table, key, effect, deadline, 1);
    }

    /** A call whose operations have a stored response each. */
    Attempts(AsyncTable table, ByteString key, Effect effect, Duration deadline, int operations) {
        cluster = table.cluster;
        this.table = table.name;
        this.key = key;
        this.effect = effect;
        ticket = effect == Effect.SEQUENCED ? cluster.sequences.begin(operations) : null;
        allowedNanos = (effect == Effect.SEQUENCED ? min(deadline, MAX_WRITE_AGE) : deadline).toNanos();
        // After a timeout, a call that is not idempotent has no other attempt.
        attemptTimeout = effect == Effect.NOT_IDEMPOTENT ? deadline : table.attemptTimeout;
    }

    /**
     * Completes after a time, in the JDK's daemon thread for timers. The application can keep all threads of
     * the common pool busy, which must not delay the renewal of a lock. Cancelling it removes the timer.
     */
    static CompletableFuture<Void> delay(long time, TimeUnit unit) {
        return new CompletableFuture<Void>().completeOnTimeout(null, time, unit);
    }

    /** The delay after this number of failures, with a random jitter. */
    static long backoffMillis(int failed) {
        return RetryPolicy.backoff(failed, ThreadLocalRandom.current().nextDouble());
    }

    static Duration min(Duration first, Duration second) {
        return first.compareTo(second) < 0 ? first : second;
    }

    History history() {
        return history;
    }

    /** Runs a call until it has its first response. {@code request} gets null unless it is sequenced. */
    <Q, R> CompletableFuture<R> run(MethodDescriptor<Q, R> method, Function<Sequence, Q> request) {
        Attempt<Q, R> attempt;
        Throttle admitted = null;
        try {
            if (remainingMillis() <= 0) {
                throw new TrilithException.Unavailable("the deadline has passed");
            }
            String node = chooseNode();
            if (key != null) {
                Throttle throttle = cluster.connections.throttle(node);
                Failure rejection = throttle.admit();
                if (rejection != null) {
                    return afterFailure(node, rejection).thenCompose(ignored -> run(method, request));
                }
                admitted = throttle;
            }
            attempt = start(node, method, request, timeoutMillis());
        } catch (RuntimeException e) {
            if (admitted != null) {
                admitted.end(null);
            }
            boolean isUnknown = effect != Effect.READ_ONLY && history.ambiguous() > 0;
            return CompletableFuture.failedFuture(
                    isUnknown ? new TrilithException.OutcomeUnknown(e.getMessage()) : e);
        }
        Throttle throttle = admitted;
        return attempt.next().thenCompose(outcome -> {
            if (throttle != null) {
                throttle.end(outcome.failure());
            }
            if (outcome.failure() != null) {
                return afterFailure(attempt, outcome.failure()).thenCompose(ignored -> run(method, request));
            }
            cluster.connections.trust(attempt.address);
            if (outcome.response() == null) {
                throw new TrilithException.Internal("the call had no response");
            }
            if (!method.getType().serverSendsOneMessage()) {
                attempt.cancel();
            }
            return CompletableFuture.completedFuture(outcome.response());
        });
    }

    /** Starts the next attempt at a stream. It has no timeout: the caller limits the time. */
    <Q, R> Attempt<Q, R> open(MethodDescriptor<Q, R> method, Q request) {
        return start(chooseNode(), method, ignored -> request, 0);
    }

    private <Q, R> Attempt<Q, R> start(
            String node, MethodDescriptor<Q, R> method, Function<Sequence, Q> request, long timeoutMillis) {
        if (isCancelled) {
            throw new CancellationException();
        }
        attemptStarted = System.nanoTime();
        Sequence sequence = null;
        if (ticket != null) {
            long age = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - started);
            sequence = cluster.sequences.sequence(ticket, history.ambiguous(), age);
        }
        Attempt<Q, R> attempt = cluster.send(node, method, request.apply(sequence), timeoutMillis);
        current = attempt;
        if (isCancelled) {
            attempt.cancel();
        }
        return attempt;
    }

    /** Completes when it is time for the next attempt, or with the error if there will be none. */
    CompletableFuture<Void> afterFailure(Attempt<?, ?> attempt, Failure failure) {
        if (!isCancelled) {
            cluster.learn(attempt, failure);
        }
        if (effect == Effect.READ_ONLY) {
            // A read that is slow on all nodes must get through.
            Duration waited = min(Duration.ofNanos(System.nanoTime() - attemptStarted), attemptTimeout);
            Duration doubled = waited.multipliedBy(2);
            attemptTimeout = doubled.compareTo(attemptTimeout) > 0 ? doubled : attemptTimeout;
        }
        return afterFailure(attempt.address, failure);
    }

    private CompletableFuture<Void> afterFailure(String node, Failure failure) {
        history.record(failure);
        if (isCancelled || cluster.connections.isClosed()) {
            return CompletableFuture.failedFuture(RetryPolicy.finalError(effect, history, failure));
        }
        learn(node, failure);
        Decision decision = RetryPolicy.decide(effect, history, failure);
        if (decision.error() != null) {
            return CompletableFuture.failedFuture(decision.error());
        }
        long backoff = backoffMillis(history.failed());
        long delay = decision.hasBackoff() ? Math.max(backoff, decision.minDelayMillis()) : 0;
        long margin = Math.min(RETRY_MARGIN_MILLIS, TimeUnit.NANOSECONDS.toMillis(allowedNanos) / 10);
        if (delay + margin >= remainingMillis()) {
            return CompletableFuture.failedFuture(RetryPolicy.finalError(effect, history, failure));
        }
        return delay(delay, TimeUnit.MILLISECONDS);
    }

    /** Ends the call. If it has no result yet, the node is told that the client does not wait for it. */
    void end(boolean isCancelled) {
        if (isCancelled) {
            this.isCancelled = true;
            Attempt<?, ?> attempt = current;
            if (attempt != null) {
                attempt.cancel();
            }
        }
        if (ticket != null) {
            cluster.sequences.end(ticket);
        }
    }

    /** The timeout of one attempt. */
    long timeoutMillis() {
        return Math.max(1, Math.min(remainingMillis(), attemptTimeout.toMillis()));
    }

    private long remainingMillis() {
        return TimeUnit.NANOSECONDS.toMillis(allowedNanos - (System.nanoTime() - started));
    }

    private String chooseNode() {
        String chosen = redirect;
        redirect = null;
        if (chosen == null && key != null) {
            String leader = cluster.leaderOf(table, key);
            chosen = avoidsLastNode && lastNode.equals(leader) ? null : leader;
        }
        return chosen == null ? cluster.anyNode(lastNode) : chosen;
    }

    private void learn(String node, Failure failure) {
        lastNode = node;
        Reason reason = failure.reason();
        if (reason == Reason.NOT_LEADER || reason == Reason.WRONG_EPOCH || reason == Reason.UNKNOWN_TABLE) {
            cluster.expireMap();
        }
        boolean isBusy = reason != null && reason.verdict == RetryPolicy.Verdict.BUSY;
        // Another node would forward the call to an overloaded one, which costs both of them more.
        avoidsLastNode = (isBusy && reason != Reason.OVERLOADED) || reason == Reason.WRONG_EPOCH;
        String leader = failure.error().getDetail().getNotLeader().getLeaderAddress();
        boolean isUsable = !leader.isEmpty() && !cluster.options.isLocalOnly();
        redirect = isUsable && !cluster.connections.isSuspect(leader) ? leader : null;
    }
}
