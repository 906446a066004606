package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.RetryPolicy.Decision;
import dev.trilith.RetryPolicy.Failure;
import dev.trilith.RetryPolicy.History;
import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import trilith.v1.Kv;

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
    private final boolean isWrite;
    private final long sequence;
    private final long started = System.nanoTime();
    private final long allowedNanos;
    private final History history = new History();
    /** The node of the last attempt. */
    private String lastNode;
    /** The leader that the last response named. */
    private String redirect;
    /** Whether another node should be tried, because the last one is overloaded or not responsible. */
    private boolean avoidsLastNode;
    private volatile Attempt<?, ?> current;
    private volatile boolean isCancelled;

    /** A call for the leader of a key, or for any node if the key is null. */
    Attempts(Cluster cluster, String table, ByteString key, boolean isWrite, Duration deadline) {
        this.cluster = cluster;
        this.table = table;
        this.key = key;
        this.isWrite = isWrite;
        sequence = isWrite ? cluster.sequences.begin() : 0;
        allowedNanos = isWrite ? Math.min(deadline.toNanos(), MAX_WRITE_AGE.toNanos()) : deadline.toNanos();
    }

    History history() {
        return history;
    }

    /** Runs a call with one response until it has a result. {@code request} gets null for reads. */
    <Q, R> CompletableFuture<R> run(MethodDescriptor<Q, R> method, Function<Kv.Retry, Q> request) {
        Attempt<Q, R> attempt;
        try {
            if (remainingMillis() <= 0) {
                throw new TrilithException.Unavailable("the deadline has passed");
            }
            attempt = start(method, request, timeoutMillis());
        } catch (RuntimeException e) {
            boolean isUnknown = isWrite && history.ambiguous() > 0;
            return CompletableFuture.failedFuture(
                    isUnknown ? new TrilithException.OutcomeUnknown(e.getMessage()) : e);
        }
        return attempt.next().thenCompose(outcome -> {
            if (outcome.failure() != null) {
                return afterFailure(attempt, outcome.failure()).thenCompose(ignored -> run(method, request));
            }
            cluster.connections.trust(attempt.address);
            return CompletableFuture.completedFuture(outcome.response());
        });
    }

    /** Starts the next attempt. Without a timeout (0), the caller limits the time. */
    <Q, R> Attempt<Q, R> start(
            MethodDescriptor<Q, R> method, Function<Kv.Retry, Q> request, long timeoutMillis) {
        if (isCancelled) {
            throw new CancellationException();
        }
        Kv.Retry retry = null;
        if (sequence > 0) {
            long age = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - started);
            retry = cluster.sequences.retry(sequence, history.ambiguous(), age);
        }
        Attempt<Q, R> attempt = cluster.send(chooseNode(), method, request.apply(retry), timeoutMillis);
        current = attempt;
        if (isCancelled) {
            attempt.cancel();
        }
        return attempt;
    }

    /** Completes when it is time for the next attempt, or with the error if there will be none. */
    CompletableFuture<Void> afterFailure(Attempt<?, ?> attempt, Failure failure) {
        history.record(failure);
        if (isCancelled || cluster.connections.isClosed()) {
            return CompletableFuture.failedFuture(RetryPolicy.finalError(isWrite, history, failure));
        }
        learn(attempt, failure);
        Decision decision = RetryPolicy.decide(isWrite, history, failure);
        if (decision.error() != null) {
            return CompletableFuture.failedFuture(decision.error());
        }
        long backoff = RetryPolicy.backoff(history.failed(), ThreadLocalRandom.current().nextDouble());
        long delay = decision.hasBackoff() ? Math.max(backoff, decision.minDelayMillis()) : 0;
        long margin = Math.min(RETRY_MARGIN_MILLIS, TimeUnit.NANOSECONDS.toMillis(allowedNanos) / 10);
        if (delay + margin >= remainingMillis()) {
            return CompletableFuture.failedFuture(RetryPolicy.finalError(isWrite, history, failure));
        }
        return CompletableFuture.runAsync(
                () -> {}, CompletableFuture.delayedExecutor(delay, TimeUnit.MILLISECONDS));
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
        if (sequence > 0) {
            cluster.sequences.end(sequence);
        }
    }

    /** The timeout of one attempt. */
    long timeoutMillis() {
        return Math.max(1, Math.min(remainingMillis(), cluster.options.attemptTimeout.toMillis()));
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

    private void learn(Attempt<?, ?> attempt, Failure failure) {
        lastNode = attempt.address;
        cluster.learn(attempt, failure);
        Kv.ErrorDetail detail = failure.error().getDetail();
        if (detail.hasNotLeader() || detail.hasWrongEpoch() || detail.hasUnknownTable()) {
            cluster.expireMap();
        }
        avoidsLastNode = detail.hasRetryAfter() || detail.hasWrongEpoch();
        String leader = detail.getNotLeader().getLeaderAddress();
        boolean isUsable = !leader.isEmpty() && !cluster.options.isLocalOnly();
        redirect = isUsable && !cluster.connections.isSuspect(leader) ? leader : null;
    }
}
