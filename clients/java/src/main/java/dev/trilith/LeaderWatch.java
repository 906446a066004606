package dev.trilith;

import com.google.protobuf.ByteString;
import java.util.ArrayDeque;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;

/** The leaders of an election: first the current one or none, then each change. */
public final class LeaderWatch implements AutoCloseable {
    private final AsyncTable table;
    private final int slot;
    private final Watch watch;
    /** The changes of the last response that were not returned yet. */
    private final Queue<Optional<Leader>> pending = new ArrayDeque<>();
    private Optional<Leader> leader = Optional.empty();
    /** The token of the last change. 0: there was no leader. -1: there was no change. */
    private long reported = -1;
    private boolean areItemsComplete;

    LeaderWatch(AsyncTable table, ByteString key) {
        this.table = table;
        slot = Slots.of(key);
        var options = new WatchOptions().key(key.toByteArray()).withItems().restartIfCompacted();
        watch = new Watch(table.direct(), options);
    }

    /** Waits for the next change. After an error, the next call tries again. */
    public Optional<Leader> next() {
        return Table.read(nextAsync());
    }

    /** The next change. Wait for it before you request another one. Cancelling it ends the watch. */
    public CompletableFuture<Optional<Leader>> nextAsync() {
        var result = new CompletableFuture<Optional<Leader>>();
        read(result);
        return table.deliver(result, isCancelled -> {
            if (isCancelled) {
                close();
            }
        });
    }

    /** Ends the watch. */
    @Override
    public void close() {
        watch.close();
    }

    private void read(CompletableFuture<Optional<Leader>> result) {
        if (!pending.isEmpty()) {
            result.complete(pending.remove());
            return;
        }
        watch.nextAsync().whenComplete((changes, error) -> {
            if (error == null) {
                accept(changes);
                read(result);
            } else {
                result.completeExceptionally(error);
            }
        });
    }

    private void accept(Changes changes) {
        if (changes.isRestarted()) {
            leader = Optional.empty();
            areItemsComplete = false;
        }
        for (Event event : changes.events()) {
            if (event.kind() != Event.Kind.CLEAR || (event.firstSlot() <= slot && slot <= event.lastSlot())) {
                leader = event.item().map(Leader::of);
                report();
            }
        }
        areItemsComplete |= changes.areItemsComplete();
        report();
    }

    private void report() {
        long token = leader.map(Leader::token).orElse(0L);
        if (areItemsComplete && token != reported) {
            reported = token;
            pending.add(leader);
        }
    }
}
