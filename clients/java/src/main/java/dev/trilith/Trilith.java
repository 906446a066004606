package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.RetryPolicy.Effect;
import dev.trilith.v1.AdminGrpc;
import dev.trilith.v1.DropTableRequest;
import dev.trilith.v1.ListTablesRequest;
import dev.trilith.v1.TableEntry;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * A client of one cluster, and the calls for its table {@code default}. It is safe for use by many
 * threads, and one client per process is enough. It has no threads of its own.
 *
 * <pre>{@code
 * try (var db = Trilith.connect("127.0.0.1:7400")) {
 *     db.put("greeting", "hello");
 *     System.out.println(db.get("greeting").orElseThrow().text());
 * }
 * }</pre>
 */
public final class Trilith extends Table implements AutoCloseable {
    private final Cluster cluster;

    private Trilith(Cluster cluster, Duration deadline) {
        super(cluster, "default", deadline);
        this.cluster = cluster;
    }

    /**
     * Connects to the cluster of these endpoints ({@code HOST:PORT}). Without any, they are taken from
     * {@code TRILITH_ENDPOINT}, separated by commas, or the client uses {@code 127.0.0.1:7400}. The user
     * is that of {@link Options#fromEnvironment}.
     */
    public static Trilith connect(String... endpoints) {
        return connect(Options.fromEnvironment(), endpoints);
    }

    /** As {@link #connect(String...)}, with options. The first call opens a connection. */
    public static Trilith connect(Options options, String... endpoints) {
        List<String> given = List.of(endpoints);
        if (given.isEmpty()) {
            String variable = System.getenv("TRILITH_ENDPOINT");
            boolean isSet = variable != null && !variable.isBlank();
            given = List.of((isSet ? variable : "127.0.0.1:7400").split(","));
        }
        if (given.stream().anyMatch(endpoint -> endpoint.contains("@") || endpoint.contains("?"))) {
            throw new TrilithException.InvalidArgument(
                    "an endpoint must be HOST:PORT, without a user, a password or options");
        }
        return new Trilith(
                new Cluster(options, given.stream().map(String::strip).toList()), options.deadline);
    }

    /** The same client with another deadline for each call. Closing one of them closes both. */
    @Override
    public Trilith withDeadline(Duration deadline) {
        return new Trilith(cluster, deadline);
    }

    /** The keys of another table. */
    public Table table(String name) {
        return new Table(cluster, name, blocking.deadline);
    }

    /** Creates a table, and waits until its partitions have leaders. */
    public Table createTable(String name, TableOptions options) {
        return write(createTableAsync(name, options));
    }

    /** See {@link #createTable}. */
    public CompletableFuture<Table> createTableAsync(String name, TableOptions options) {
        var request = options.request.clone().setName(name).build();
        boolean acceptsExisting = options.acceptsExisting;
        return async().call(null, Effect.NOT_IDEMPOTENT, AdminGrpc.getCreateTableMethod(),
                sequence -> request,
                response -> {
                    cluster.expireMap();
                    return table(name);
                },
                error -> acceptsExisting && error instanceof TrilithException.AlreadyExists
                        ? Optional.of(table(name))
                        : Optional.empty());
    }

    /** The names of all tables, sorted. */
    public List<String> listTables() {
        return read(listTablesAsync());
    }

    /** See {@link #listTables}. */
    public CompletableFuture<List<String>> listTablesAsync() {
        return async().call(null, Effect.READ_ONLY, AdminGrpc.getListTablesMethod(),
                sequence -> ListTablesRequest.getDefaultInstance(),
                response -> response.getTablesList().stream().map(TableEntry::getName).sorted().toList());
    }

    /** Deletes a table with all its items. */
    public void deleteTable(String name) {
        write(deleteTableAsync(name));
    }

    /** See {@link #deleteTable}. */
    public CompletableFuture<Void> deleteTableAsync(String name) {
        var request = DropTableRequest.newBuilder().setName(name).build();
        return async().call(null, Effect.NOT_IDEMPOTENT, AdminGrpc.getDropTableMethod(),
                sequence -> request, response -> null);
    }

    /** The slot of a key, as in Redis Cluster. Keys with the same {@code {tag}} have the same slot. */
    public static int slot(String key) {
        return Slots.of(Arguments.utf8(key));
    }

    /** The slot of a key, as in Redis Cluster. Keys with the same {@code {tag}} have the same slot. */
    public static int slot(byte[] key) {
        return Slots.of(ByteString.copyFrom(key));
    }

    /** Closes all connections. Calls that have no result yet fail. Locks are lost, and their keys expire. */
    @Override
    public void close() {
        cluster.close();
    }
}
