package dev.trilith;

import dev.trilith.RetryPolicy.Effect;
import dev.trilith.v1.ExistsRequest;
import dev.trilith.v1.ExistsResponse;
import dev.trilith.v1.KVGrpc;
import dev.trilith.v1.PutRequest;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Function;

/**
 * The wait for a lock. The rules are in {@code clients/contract/README.md}. Each step starts the next one,
 * because a chain of futures would grow for as long as the wait lasts.
 */
final class LockAcquisition {
    /** A longer wait has no limit. This one still fits into the nanoseconds of a {@code long}. */
    private static final Duration MAX_WAIT = Duration.ofDays(100 * 365);
    /** The maximum time for which a node waits for the deletion of a key. */
    private static final Duration AWAIT_DELETION = Duration.ofMillis(500);

    private final AsyncTable table;
    private final PutRequest put;
    private final Duration ttl;
    private final long end;
    private final CompletableFuture<Optional<Lock>> result = new CompletableFuture<>();
    /** A put is not among the steps: after a cancellation it could leave a lock without a holder. */
    private final PendingStep waiting = new PendingStep();
    /** The number of failures in a row. */
    private int failed;

    private LockAcquisition(AsyncTable table, PutRequest put, Duration wait) {
        if (wait.isNegative()) {
            throw new TrilithException.InvalidArgument("the time to wait must not be negative");
        }
        this.table = table;
        this.put = put;
        ttl = Duration.ofMillis(put.getTtlMs());
        end = System.nanoTime() + Attempts.min(wait, MAX_WAIT).toNanos();
    }

    static CompletableFuture<Lock> lock(AsyncTable table, PutRequest.Builder put) {
        return new LockAcquisition(table, put.build(), MAX_WAIT).run(Optional::orElseThrow);
    }

    static CompletableFuture<Optional<Lock>> tryLock(
            AsyncTable table, PutRequest.Builder put, Duration wait) {
        return new LockAcquisition(table, put.build(), wait).run(Function.identity());
    }

    private <T> CompletableFuture<T> run(Function<Optional<Lock>, T> convert) {
        sendPut();
        return table.deliver(result.thenApply(convert), isCancelled -> {
            if (isCancelled) {
                waiting.stop();
                result.thenAccept(lock -> lock.ifPresent(Lock::releaseAsync));
            }
        });
    }

    private void sendPut() {
        if (waiting.isStopped()) {
            return;
        }
        long sentAt = System.nanoTime();
        after(table.direct().put(put.toBuilder()), written -> {
            if (!written.applied()) {
                awaitDeletion();
            } else if (System.nanoTime() - sentAt < ttl.toNanos() / 3) {
                hold(written.version(), sentAt);
            } else {
                renewFirst(written.version());
            }
        });
    }

    private void renewFirst(long token) {
        long sentAt = System.nanoTime();
        after(Lock.renew(table, put.getKey(), token, ttl, Attempts.min(table.deadline, ttl)), isApplied -> {
            if (isApplied && System.nanoTime() - sentAt < ttl.toNanos()) {
                hold(token, sentAt);
            } else if (remainingNanos() > -table.deadline.toNanos()) {
                sendPut();
            } else {
                // A client that is always too slow must not start again forever.
                result.complete(Optional.empty());
            }
        });
    }

    private void hold(long token, long sentAt) {
        result.complete(Optional.of(Lock.hold(table, put.getKey(), token, ttl, sentAt)));
    }

    private void awaitDeletion() {
        if (remainingNanos() <= 0 || waiting.isStopped()) {
            result.complete(Optional.empty());
            return;
        }
        var request = ExistsRequest.newBuilder()
                .setTable(table.name)
                .setKey(put.getKey())
                .setAwaitDeletion(true)
                .build();
        Duration deadline = table.deadline.plus(AWAIT_DELETION);
        var call = table.direct(deadline, table.attemptTimeout.plus(AWAIT_DELETION))
                .call(put.getKey(), Effect.READ_ONLY, KVGrpc.getExistsMethod(),
                        sequence -> request, ExistsResponse::getExists);
        // The end of the wait cancels the request. A timeout would count as a failure of the node.
        var timer = Attempts.delay(remainingNanos(), TimeUnit.NANOSECONDS);
        timer.thenRun(() -> call.cancel(false));
        after(waiting.set(call).whenComplete((exists, error) -> timer.cancel(false)), exists -> {
            if (exists) {
                awaitDeletion();
            } else {
                sendPut();
            }
        });
    }

    private <T> void after(CompletableFuture<T> call, Consumer<T> next) {
        call.thenAccept(value -> {
            failed = 0;
            next.accept(value);
        }).exceptionally(error -> {
            afterError(AsyncTable.causeOf(error));
            return null;
        });
    }

    private void afterError(Throwable error) {
        // An overloaded node is unavailable too.
        boolean isTransient = error instanceof TrilithException.Unavailable
                || error instanceof TrilithException.DeadlineExceeded
                || error instanceof TrilithException.OutcomeUnknown;
        if (error instanceof CancellationException) {
            result.complete(Optional.empty());
        } else if (!isTransient) {
            result.completeExceptionally(error);
        } else {
            failed++;
            long backoff = TimeUnit.MILLISECONDS.toNanos(Attempts.backoffMillis(failed));
            long pause = Math.min(backoff, remainingNanos());
            waiting.set(Attempts.delay(pause, TimeUnit.NANOSECONDS)).thenRun(() -> {
                if (remainingNanos() > 0) {
                    sendPut();
                } else {
                    result.completeExceptionally(error);
                }
            });
        }
    }

    private long remainingNanos() {
        return end - System.nanoTime();
    }
}
