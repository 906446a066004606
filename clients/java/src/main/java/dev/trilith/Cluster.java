package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.RetryPolicy.Failure;
import dev.trilith.RetryPolicy.FailureKind;
import dev.trilith.v1.AdminGrpc;
import dev.trilith.v1.MapRequest;
import dev.trilith.v1.MapResponse;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/** The state that all tables of one client share. */
final class Cluster {
    private static final Metadata.Key<String> AUTHORIZATION =
            Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
    private static final long MAX_MAP_AGE_NANOS = TimeUnit.SECONDS.toNanos(30);
    /** A map is at least this old before it is fetched again, also if it is wrong. */
    private static final long MIN_MAP_AGE_NANOS = TimeUnit.SECONDS.toNanos(1);

    final Options options;
    final Connections connections;
    final Sequences sequences = new Sequences();
    private final List<String> endpoints;
    /** The locks that are held. */
    private final Set<Lock> locks = ConcurrentHashMap.newKeySet();
    private volatile PartitionMap map = PartitionMap.EMPTY;
    /** When the last request for the map was sent, and when the next one is due. */
    private long mapRequestedAt;
    private volatile long mapDueAt = System.nanoTime();

    Cluster(Options options, List<String> endpoints) {
        this.options = options;
        this.endpoints = endpoints;
        connections = new Connections(options);
        endpoints.forEach(connections::parse);
    }

    /** Closes all connections. All locks are lost then. */
    void close() {
        connections.close();
        locks.forEach(Lock::lose);
    }

    void register(Lock lock) {
        locks.add(lock);
        if (connections.isClosed()) {
            lock.lose();
        }
    }

    void unregister(Lock lock) {
        locks.remove(lock);
    }

    /** Sends a request to a node. Without a timeout (0), the caller limits the time. */
    <Q, R> Attempt<Q, R> send(String address, MethodDescriptor<Q, R> method, Q request, long timeoutMillis) {
        var headers = new Metadata();
        if (options.credentials != null) {
            headers.put(AUTHORIZATION, options.credentials.authorization());
        }
        return new Attempt<>(address, connections.get(address), method, request, headers, timeoutMillis);
    }

    /** The leader of a key, or null if it is unknown or did not respond lately. */
    String leaderOf(String table, ByteString key) {
        refreshMapIfDue();
        String leader = map.leaderOf(table, key);
        return leader == null || connections.isSuspect(leader) ? null : leader;
    }

    /** Any node except {@code avoided}. Nodes that did not respond lately are the last choice. */
    String anyNode(String avoided) {
        List<String> all = new ArrayList<>(map.addresses());
        if (all.stream().allMatch(connections::isSuspect)) {
            // The nodes' own addresses may be unreachable from here, unlike the given endpoints.
            all.addAll(endpoints);
        }
        List<String> preferred = all.stream()
                .filter(address -> !address.equals(avoided) && !connections.isSuspect(address))
                .toList();
        List<String> candidates = preferred.isEmpty() ? all : preferred;
        return candidates.get(ThreadLocalRandom.current().nextInt(candidates.size()));
    }

    /** After an attempt without a result, other calls use other nodes and a new connection. */
    void learn(Attempt<?, ?> attempt, Failure failure) {
        if (failure.kind() != FailureKind.REJECTED) {
            connections.discard(attempt.address, attempt.channel);
        }
        if (failure.isWithoutResult()) {
            connections.suspect(attempt.address);
            expireMap();
        }
    }

    /** The map is wrong: the next call that needs it fetches it again. */
    synchronized void expireMap() {
        mapDueAt = Math.min(mapDueAt, mapRequestedAt + MIN_MAP_AGE_NANOS);
    }

    /**
     * Fetches the map if it is too old. Calls do not wait for it, because every node forwards requests to
     * the leader. If this fails, the client continues with the old map.
     */
    private void refreshMapIfDue() {
        if (!options.useMap || options.isLocalOnly() || System.nanoTime() - mapDueAt < 0) {
            return;
        }
        synchronized (this) {
            long now = System.nanoTime();
            if (now - mapDueAt < 0) {
                return;
            }
            mapRequestedAt = now;
            mapDueAt = now + MAX_MAP_AGE_NANOS;
        }
        long timeout = options.attemptTimeout.toMillis();
        Attempt<MapRequest, MapResponse> attempt =
                send(anyNode(null), AdminGrpc.getMapMethod(), MapRequest.getDefaultInstance(), timeout);
        attempt.next().thenAccept(outcome -> {
            if (outcome.response() != null) {
                map = new PartitionMap(outcome.response());
            } else if (outcome.failure() != null) {
                learn(attempt, outcome.failure());
            }
        });
    }
}
