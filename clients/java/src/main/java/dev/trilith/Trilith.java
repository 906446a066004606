package dev.trilith;

import com.google.protobuf.ByteString;
import java.util.List;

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

    private Trilith(Cluster cluster) {
        super(cluster, "default", cluster.options.deadline);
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
        return new Trilith(new Cluster(options, given.stream().map(String::strip).toList()));
    }

    /** The keys of another table. */
    public Table table(String name) {
        return new Table(cluster, name, cluster.options.deadline);
    }

    /** The slot of a key, as in Redis Cluster. Keys with the same {@code {tag}} have the same slot. */
    public static int slot(String key) {
        return Slots.of(Arguments.utf8(key));
    }

    /** The slot of a key, as in Redis Cluster. Keys with the same {@code {tag}} have the same slot. */
    public static int slot(byte[] key) {
        return Slots.of(ByteString.copyFrom(key));
    }

    /** Closes all connections. Calls that have no result yet fail. */
    @Override
    public void close() {
        cluster.connections.close();
    }
}
