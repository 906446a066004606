// Tests the operations of Lettuce, and Spring Cache with the settings in docs/developing/frameworks.md:
// Rounds PAGE SERVER NODE...
//
// Lettuce is used with a single server and with the cluster of the nodes, Spring Cache with the server. Then
// all three write one key after another until standard input is closed, while a node may be killed. At the
// end, every acknowledged key must exist. The program prints the number of keys that all of them have written
// after every ten, so that the caller can follow the progress.

import io.lettuce.core.KeyValue;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.SetArgs;
import io.lettuce.core.api.sync.RedisCommands;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.sync.RedisClusterCommands;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BiConsumer;
import java.util.function.UnaryOperator;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.cache.Cache;
import org.springframework.cache.CacheManager;
import org.springframework.cache.annotation.EnableCaching;

@EnableAutoConfiguration
@EnableCaching
public class Rounds {
    private static final long RECOVERY_TIMEOUT_MILLISECONDS = limit(30_000);
    // After each write. The nodes and the other clients need the processors too.
    private static final long PAUSE_MILLISECONDS = 10;

    /** A client that writes while a node is killed. */
    private record Writer(
            BiConsumer<String, String> set, UnaryOperator<String> get, List<String> acknowledged) {
        Writer(BiConsumer<String, String> set, UnaryOperator<String> get) {
            this(set, get, new ArrayList<>());
        }
    }

    public static void main(String[] arguments) throws Exception {
        String page = Files.readString(Path.of(arguments[0]));
        String server = arguments[1];
        RedisCommands<String, String> single =
                RedisClient.create(address(server)).connect().sync();
        List<RedisURI> nodes = Arrays.stream(arguments).skip(2).map(Rounds::address).toList();
        RedisClusterClient clusterClient = RedisClusterClient.create(nodes);
        // By default, Lettuce waits 30 seconds between two discoveries of the cluster. If the first one after the
        // loss of a node still contains this node, its keys cannot be written until the second one.
        var discovery = ClusterTopologyRefreshOptions.builder()
                .enableAllAdaptiveRefreshTriggers()
                .adaptiveRefreshTriggersTimeout(Duration.ofSeconds(1))
                .build();
        clusterClient.setOptions(ClusterClientOptions.builder().topologyRefreshOptions(discovery).build());
        RedisClusterCommands<String, String> cluster = clusterClient.connect().sync();
        rounds(single, "lettuce");
        rounds(cluster, "lettuce-cluster");

        String settings = page.split("```properties\n")[1].split("```")[0].replace("127.0.0.1:6379", server);
        var spring = new SpringApplicationBuilder(Rounds.class)
                .properties(settings.split("\n"))
                .run("--spring.main.banner-mode=off", "--logging.level.root=off");
        Cache cache = spring.getBean(CacheManager.class).getCache("greetings");
        springCache(cache, single);

        survive(Map.of(
                "lettuce", new Writer(single::set, single::get),
                "lettuce-cluster", new Writer(cluster::set, cluster::get),
                "spring", new Writer(cache::putIfAbsent, key -> cache.get(key, String.class))));
        System.out.println("done");
        // The clients have threads that would continue.
        System.exit(0);
    }

    /** Without a timeout here, a command to a node that is gone waits for a minute. */
    private static RedisURI address(String node) {
        RedisURI address = RedisURI.create("redis://" + node);
        address.setTimeout(Duration.ofSeconds(2));
        return address;
    }

    private static void rounds(RedisClusterCommands<String, String> client, String name) throws Exception {
        String key = name + "-greeting";
        String counter = name + "-counter";
        client.del(key, counter);
        check("set", client.set(key, "hello", SetArgs.Builder.ex(100)), "OK");
        check("get", client.get(key), "hello");
        check("set nx", client.set(key, "no", SetArgs.Builder.nx()), null);
        check("ttl", client.ttl(key) > 90, true);
        check("incrby", client.incrby(counter, 41), 41L);
        check("incr", client.incr(counter), 42L);
        client.set(key, "short", SetArgs.Builder.px(200));
        long written = System.currentTimeMillis();
        while (client.get(key) != null) {
            check("a key exists long after its TTL", System.currentTimeMillis() - written > limit(5_000), false);
            Thread.sleep(20);
        }

        // In a cluster, Lettuce divides these commands among the nodes.
        Map<String, String> pairs = new LinkedHashMap<>();
        for (int number = 0; number < 100; number++) {
            pairs.put(name + "-many-" + number, "" + number);
        }
        String[] keys = pairs.keySet().toArray(String[]::new);
        check("mset", client.mset(pairs), "OK");
        List<String> values = client.mget(keys).stream().map(KeyValue::getValue).toList();
        check("mget", values, List.copyOf(pairs.values()));
        check("del", client.del(keys), 100L);
    }

    // Other methods, such as `put` and `clear`, return before the server has responded.
    private static void springCache(Cache cache, RedisCommands<String, String> redis) {
        cache.invalidate();
        check("get of a missing key", cache.get("a"), null);
        check("putIfAbsent", cache.putIfAbsent("a", "hello"), null);
        check("putIfAbsent of an existing key", cache.putIfAbsent("a", "no").get(), "hello");
        check("get", cache.get("a", String.class), "hello");
        check("time to live", redis.ttl("greetings::a") > 500, true);
        check("evictIfPresent", cache.evictIfPresent("a"), true);
        check("get with a loader", cache.get(0, () -> 0), 0);
        for (int number = 0; number < 100; number++) {
            cache.putIfAbsent(number, number);
        }
        check("keys", redis.keys("greetings::*").size(), 100);
        check("invalidate", cache.invalidate(), true);
        check("keys after invalidate", redis.keys("greetings::*"), List.of());
    }

    private static void survive(Map<String, Writer> writers) throws Exception {
        AtomicBoolean ended = new AtomicBoolean();
        Thread input = new Thread(() -> {
            try {
                System.in.readAllBytes();
            } catch (java.io.IOException closed) {
                // A closed input stops the writes too.
            }
            ended.set(true);
        });
        input.setDaemon(true);
        input.start();
        Map<String, Long> lastWrites = new LinkedHashMap<>();
        long complete = 0;
        long errors = 0;
        for (int number = 0; !ended.get(); number++) {
            int written = 0;
            for (var entry : writers.entrySet()) {
                String name = entry.getKey();
                String key = "survive-" + name + "-" + number;
                long lastWrite = lastWrites.computeIfAbsent(name, unused -> System.currentTimeMillis());
                try {
                    entry.getValue().set().accept(key, key);
                } catch (RuntimeException error) {
                    // The outcome is unknown. Continue with the next key.
                    errors++;
                    if (System.currentTimeMillis() - lastWrite > RECOVERY_TIMEOUT_MILLISECONDS) {
                        throw error;
                    }
                    Thread.sleep(20);
                    continue;
                }
                written++;
                lastWrites.put(name, System.currentTimeMillis());
                entry.getValue().acknowledged().add(key);
            }
            if (written == writers.size() && ++complete % 10 == 0) {
                System.out.println("acknowledged " + complete);
            }
            Thread.sleep(PAUSE_MILLISECONDS);
        }
        for (Writer writer : writers.values()) {
            for (String key : writer.acknowledged()) {
                check(key + " was acknowledged", writer.get().apply(key), key);
            }
        }
        System.out.println(complete + " acknowledged and found, " + errors + " errors");
    }

    private static void check(String description, Object actual, Object expected) {
        if (!Objects.equals(actual, expected)) {
            System.err.println(description + ": " + actual + ", expected " + expected);
            System.exit(1);
        }
    }

    /** Only `make bench-limits` enforces limits on time. Otherwise they only end hangs. */
    private static long limit(long milliseconds) {
        return "yes".equals(System.getenv("E2E_LIMITS")) ? milliseconds : 240_000;
    }
}
