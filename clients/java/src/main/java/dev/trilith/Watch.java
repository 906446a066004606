package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.RetryPolicy.Effect;
import dev.trilith.RetryPolicy.Failure;
import dev.trilith.RetryPolicy.FailureKind;
import dev.trilith.v1.BeginWatch;
import dev.trilith.v1.Interest;
import dev.trilith.v1.KVGrpc;
import dev.trilith.v1.WatchRequest;
import dev.trilith.v1.WatchResponse;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;

/**
 * A running watch. If its connection fails, another node continues at its position: no event is lost or
 * repeated.
 */
public final class Watch implements AutoCloseable {
    /** How often the node reports the position while there are no events. */
    private static final long PROGRESS_MILLIS = 5000;

    private final AsyncTable table;
    private final Interest interest;
    private final boolean restartsIfCompacted;
    private ByteString token;
    private boolean areItemsComplete;
    /** Whether some of the initial items have been received. */
    private boolean hasItems;
    private boolean isRestarted;
    /** The attempts since the last response. Null: the stream works. The deadline applies to each outage. */
    private Attempts outage;
    /** The response that arrived while the watch was starting. */
    private Changes first;
    private volatile Attempt<WatchRequest, WatchResponse> stream;
    private volatile boolean isClosed;

    Watch(AsyncTable table, WatchOptions options) {
        this.table = table;
        interest = options.interest.build();
        restartsIfCompacted = options.restartsIfCompacted;
        token = options.token;
        areItemsComplete = !options.hasItems || !token.isEmpty();
    }

    /** Starts a watch. Its position is certain after the first response. */
    static CompletableFuture<Watch> start(AsyncTable table, WatchOptions options) {
        var watch = new Watch(table, options);
        return table.deliver(watch.begin().thenApply(changes -> {
            watch.first = changes;
            return watch;
        }), watch::closeIf);
    }

    /** Waits for the next response. After an error, the next call tries again. */
    public Changes next() {
        return Table.read(nextAsync());
    }

    /** The next response. Wait for it before you request another one. */
    public CompletableFuture<Changes> nextAsync() {
        Changes changes = first;
        first = null;
        return changes == null
                ? table.deliver(begin(), this::closeIf)
                : CompletableFuture.completedFuture(changes);
    }

    /** Ends the watch. */
    @Override
    public void close() {
        closeIf(true);
    }

    private void closeIf(boolean isCancelled) {
        if (isCancelled) {
            isClosed = true;
            closeStream();
        }
    }

    private void closeStream() {
        Attempt<?, ?> open = stream;
        stream = null;
        if (open != null) {
            open.cancel();
        }
    }

    private CompletableFuture<Changes> begin() {
        outage = null;
        return CompletableFuture.completedFuture(null).thenCompose(ignored -> read());
    }

    private CompletableFuture<Changes> read() {
        if (isClosed) {
            return CompletableFuture.failedFuture(new CancellationException("the watch is closed"));
        }
        if (stream == null) {
            outage = outage == null ? newAttempts() : outage;
            stream = outage.open(KVGrpc.getWatchMethod(), request());
        }
        // A new stream has a response at once.
        long timeout = outage == null
                ? 2 * PROGRESS_MILLIS + table.attemptTimeout.toMillis()
                : outage.timeoutMillis();
        Attempt<WatchRequest, WatchResponse> open = stream;
        return open.next(timeout).thenCompose(outcome -> {
            if (outcome.response() != null) {
                outage = null;
                table.cluster.connections.trust(open.address);
                return CompletableFuture.completedFuture(accept(outcome.response()));
            }
            if (isClosed) {
                return read();
            }
            closeStream();
            if (!areItemsComplete && hasItems) {
                // Only the whole list of initial items can be requested again.
                hasItems = false;
                isRestarted = true;
            }
            Failure failure = outcome.failure() == null
                    ? Failure.withoutResponse(FailureKind.NO_RESPONSE, open.address + " closed the watch")
                    : outcome.failure();
            if (restartsIfCompacted && failure.reason() == Reason.COMPACTED) {
                token = ByteString.EMPTY;
                areItemsComplete = false;
                hasItems = false;
                isRestarted = true;
                return read();
            }
            outage = outage == null ? newAttempts() : outage;
            return outage.afterFailure(open, failure).thenCompose(ignored -> read());
        });
    }

    private Changes accept(WatchResponse response) {
        areItemsComplete |= response.getItemsSent();
        hasItems |= !areItemsComplete && response.getEventsCount() > 0;
        if (!response.getToken().isEmpty()) {
            token = response.getToken();
        }
        var changes = new Changes(
                response.getEventsList().stream().map(Event::of).toList(),
                response.getToken().toByteArray(),
                response.getItemsSent(),
                isRestarted);
        isRestarted = false;
        return changes;
    }

    private WatchRequest request() {
        return WatchRequest.newBuilder()
                .setBegin(BeginWatch.newBuilder()
                        .setTable(table.name)
                        .setToken(token)
                        .setWithItems(!areItemsComplete)
                        .addInterests(interest)
                        .setProgressMs(PROGRESS_MILLIS))
                .build();
    }

    private Attempts newAttempts() {
        return new Attempts(table, null, Effect.READ_ONLY, table.deadline);
    }
}
