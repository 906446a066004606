package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.RetryPolicy.Effect;
import dev.trilith.v1.KVGrpc;
import dev.trilith.v1.PutRequest;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * An election. The leader is the holder of a {@link Lock}, and resigns by releasing it. The value of a
 * campaign tells other clients who the leader is. For a binary one, add {@link LockOption#value(byte[])}.
 */
public final class Election {
    private final AsyncTable table;
    private final ByteString key;

    Election(AsyncTable table, ByteString key) {
        this.table = table;
        this.key = key;
    }

    /** Waits until this client is the leader. See {@link Table#lock(String, LockOption...)}. */
    public Lock campaign(String value, LockOption... options) {
        return Table.read(campaignAsync(value, options));
    }

    /** See {@link #campaign}. */
    public CompletableFuture<Lock> campaignAsync(String value, LockOption... options) {
        return LockAcquisition.lock(table, request(value, options));
    }

    /** As {@link #campaign}, but the result is empty if another client still leads after this time. */
    public Optional<Lock> tryCampaign(String value, Duration wait, LockOption... options) {
        return Table.read(tryCampaignAsync(value, wait, options));
    }

    /** See {@link #tryCampaign}. */
    public CompletableFuture<Optional<Lock>> tryCampaignAsync(
            String value, Duration wait, LockOption... options) {
        return LockAcquisition.tryLock(table, request(value, options), wait);
    }

    /** The current leader, if there is one. */
    public Optional<Leader> leader() {
        return Table.read(leaderAsync());
    }

    /** See {@link #leader}. */
    public CompletableFuture<Optional<Leader>> leaderAsync() {
        var request = Operation.getRequest(key).setTable(table.name).build();
        return table.call(key, Effect.READ_ONLY, KVGrpc.getGetMethod(),
                sequence -> request, response -> Item.of(response).map(Leader::of));
    }

    /** Returns the current leader or none, and then each change. The deadline applies to each outage. */
    public LeaderWatch observe() {
        return new LeaderWatch(table, key);
    }

    private PutRequest.Builder request(String value, LockOption... options) {
        return LockOption.request(key, Arguments.utf8(value), options);
    }
}
