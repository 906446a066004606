package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.v1.Compare;
import dev.trilith.v1.Lifetime;
import dev.trilith.v1.ModifyRequest;
import dev.trilith.v1.Renew;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/**
 * A lock that this client has acquired. It is renewed in the background until it is released or lost. It
 * belongs to no thread, and is not reentrant.
 *
 * <p>A holder can be paused at any time. So protect writes with {@link #guard}, or with {@link #token} in
 * other systems.
 */
public final class Lock implements AutoCloseable {
    private final AsyncTable table;
    private final ByteString key;
    private final long token;
    private final Duration ttl;
    /** Only code of the client depends on it directly. */
    private final CompletableFuture<Void> loss = new CompletableFuture<>();
    private final PendingStep expiry = new PendingStep();
    private final PendingStep renewal = new PendingStep();
    /** When the last successful put or renewal was first sent. */
    private long renewedAt;
    /** Whether the validity was seen to be over. A later response must not extend it. */
    private boolean isExpired;
    private volatile boolean isReleased;

    /** The condition that a holder still has its lock, for {@link Txn#when(Lock.Guard)}. */
    public static final class Guard {
        final Compare compare;

        private Guard(Compare compare) {
            this.compare = compare;
        }
    }

    private Lock(AsyncTable table, ByteString key, long token, Duration ttl, long renewedAt) {
        this.table = table;
        this.key = key;
        this.token = token;
        this.ttl = ttl;
        this.renewedAt = renewedAt;
    }

    /** Starts the renewal of a lock whose put or last renewal was first sent at this time. */
    static Lock hold(AsyncTable table, ByteString key, long token, Duration ttl, long sentAt) {
        var lock = new Lock(table, key, token, ttl, sentAt);
        table.cluster.register(lock);
        lock.watchExpiry();
        lock.scheduleRenewal(0);
        return lock;
    }

    /** The fencing token. Each holder of this key has a higher one than all holders before. */
    public long token() {
        return token;
    }

    /** Whether the lock is still valid. This reads the clock, so it is right at once after a pause. */
    public boolean isHeld() {
        if (remainingNanos() <= 0) {
            lose();
        }
        return !loss.isDone();
    }

    /** Completes when the lock is lost or released, or its client is closed. */
    public CompletableFuture<Void> lost() {
        return table.deliver(loss, isCancelled -> {});
    }

    /** The condition for a transaction that must be applied only while this holder has the lock. */
    public Guard guard() {
        return new Guard(Compare.newBuilder().setKey(key).setVersionEquals(token).build());
    }

    /** Stops the renewal and deletes the key. Returns whether this call has deleted it. */
    public boolean release() {
        return Table.write(release(table.direct()));
    }

    /** See {@link #release}. */
    public CompletableFuture<Boolean> releaseAsync() {
        return release(table);
    }

    /** Releases the lock. If that fails, the key expires after its TTL. */
    @Override
    public void close() {
        try {
            release();
        } catch (TrilithException e) {
            // The work under the lock is done, and must not appear to have failed.
        }
    }

    void lose() {
        expiry.stop();
        renewal.stop();
        table.cluster.unregister(this);
        loss.complete(null);
    }

    /** Extends the TTL of a lock. The result is false if its key has another version, or does not exist. */
    static CompletableFuture<Boolean> renew(
            AsyncTable table, ByteString key, long token, Duration ttl, Duration deadline) {
        var lifetime = Lifetime.newBuilder().setTtlMs(ttl.toMillis());
        var request = ModifyRequest.newBuilder()
                .setKey(key)
                .setRenew(Renew.newBuilder().setLifetime(lifetime).setKeepVersion(true))
                .setCondition(Condition.version(token).message);
        // A node that hangs must leave time for another one.
        Duration attemptTimeout = Attempts.min(table.attemptTimeout, ttl.dividedBy(3));
        return table.direct(deadline, attemptTimeout).modify(request, response -> true, version -> false);
    }

    private CompletableFuture<Boolean> release(AsyncTable caller) {
        lose();
        if (isReleased || table.cluster.connections.isClosed()) {
            return CompletableFuture.completedFuture(false);
        }
        return caller.delete(Operation.deleteRequest(key, Condition.version(token)), result -> {
            isReleased = true;
            return result.deleted();
        });
    }

    private synchronized long remainingNanos() {
        long remaining = ttl.toNanos() - (System.nanoTime() - renewedAt);
        isExpired |= remaining <= 0;
        return isExpired ? 0 : remaining;
    }

    private synchronized void extend(long sentAt) {
        if (remainingNanos() > 0) {
            renewedAt = sentAt;
        }
    }

    /** Signals the end of the validity, even while a renewal hangs. */
    private void watchExpiry() {
        if (isHeld()) {
            expiry.set(Attempts.delay(remainingNanos(), TimeUnit.NANOSECONDS)).thenRun(this::watchExpiry);
        }
    }

    /** Schedules the next renewal, after this number of failed ones. */
    private void scheduleRenewal(int failed) {
        long delay = failed > 0
                ? TimeUnit.MILLISECONDS.toNanos(Attempts.backoffMillis(failed))
                : remainingNanos() - ttl.toNanos() / 3 * 2;
        renewal.set(Attempts.delay(delay, TimeUnit.NANOSECONDS)).thenRun(() -> sendRenewal(failed));
    }

    private void sendRenewal(int failed) {
        if (!isHeld()) {
            return;
        }
        long sentAt = System.nanoTime();
        var call = renew(table, key, token, ttl, Duration.ofNanos(remainingNanos()));
        renewal.set(call).whenComplete((isApplied, error) -> {
            if (error != null) {
                scheduleRenewal(failed + 1);
            } else if (isApplied) {
                extend(sentAt);
                scheduleRenewal(0);
            } else {
                lose();
            }
        });
    }
}
