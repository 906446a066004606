// Tests the local caches, the listeners and the HyperLogLog of Redisson: see application.sh.

import java.net.URI;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.redisson.Redisson;
import org.redisson.api.ExpiredObjectListener;
import org.redisson.api.RLocalCachedMap;
import org.redisson.api.RedissonClient;
import org.redisson.api.listener.ListAddListener;
import org.redisson.api.map.event.EntryExpiredListener;
import org.redisson.api.options.LocalCachedMapOptions;
import org.redisson.api.options.LocalCachedMapOptions.ReconnectionStrategy;
import org.redisson.api.options.LocalCachedMapOptions.SyncStrategy;
import org.redisson.api.redisnode.RedisNodes;
import org.redisson.config.Config;

public class Caches {
    // It only ends hangs.
    private static final Duration TIMEOUT = Duration.ofSeconds(60);
    private static final List<Integer> CACHED_KEYS = numbers(0, 100);
    private static final List<Integer> EXPIRING_KEYS = numbers(0, 20);

    public static void main(String[] arguments) {
        try {
            run(connect(arguments[0]), connect(arguments[1]));
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
        // The threads of Redisson would keep the program alive.
        System.exit(0);
    }

    private static void run(RedissonClient first, RedissonClient second) throws Exception {
        var maps = Stream.of(SyncStrategy.INVALIDATE, SyncStrategy.UPDATE)
                .map(strategy -> new SharedMap(strategy, first, second))
                .toList();
        race(maps);
        hyperLogLogs(first, second);
        var listeners = new Listeners(second);
        listeners.checkEvents(first);

        var election = new FutureTask<>(System.in::readAllBytes);
        new Thread(election).start();
        System.out.println("ready for the failover");
        while (!election.isDone()) {
            race(maps);
        }
        race(maps);
        listeners.checkEvents(first);
    }

    private static RedissonClient connect(String url) {
        var address = URI.create(url);
        var config = new Config();
        config.useSingleServer()
                .setAddress("redis://" + address.getAuthority())
                .setDatabase(Integer.parseInt(address.getPath().substring(1)));
        return Redisson.create(config);
    }

    private static void race(List<SharedMap> maps) throws InterruptedException {
        CACHED_KEYS.forEach(key -> maps.forEach(map -> map.putConcurrently(key)));
        for (var map : maps) {
            map.awaitFreshCaches();
        }
    }

    private static void hyperLogLogs(RedissonClient first, RedissonClient second) {
        var monday = first.<Integer>getHyperLogLog("monday");
        check("new elements change a HyperLogLog", monday.addAll(numbers(0, 1000)), true);
        check("a known element changes a HyperLogLog", monday.add(0), false);
        second.<Integer>getHyperLogLog("tuesday").addAll(numbers(500, 5000));
        // These are the estimates of Redis for 1,000 and 5,000 elements.
        check("count", monday.count(), 991L);
        check("count of a union", monday.countWith("tuesday"), 5009L);
        monday.mergeWith("tuesday");
        check("count after a merge", second.getHyperLogLog("monday").count(), 5009L);
    }

    // A map with a writer and a reader on each node. Only the caches of the readers are checked: a put or a
    // get that races with a message can leave its own cache stale, also with Redis.
    private static class SharedMap {
        private final List<RLocalCachedMap<Integer, String>> writers;
        private final List<RLocalCachedMap<Integer, String>> readers;
        private final RedissonClient client;

        SharedMap(SyncStrategy strategy, RedissonClient first, RedissonClient second) {
            // By default, Redisson keeps its cache although it has missed messages while it was disconnected.
            var options = LocalCachedMapOptions.<Integer, String>name(strategy.name())
                    .syncStrategy(strategy)
                    .reconnectionStrategy(ReconnectionStrategy.CLEAR);
            writers = List.of(first.getLocalCachedMap(options), second.getLocalCachedMap(options));
            readers = List.of(first.getLocalCachedMap(options), second.getLocalCachedMap(options));
            client = first;
        }

        void putConcurrently(int key) {
            var puts = writers.stream().map(map -> map.putAsync(key, UUID.randomUUID().toString())).toList();
            puts.forEach(put -> put.toCompletableFuture().join());
        }

        void awaitFreshCaches() throws InterruptedException {
            for (var reader : readers) {
                var stored = client.getMap(reader.getName()).readAllMap();
                until("stale or uncached keys with " + reader.getName(), () -> {
                    CACHED_KEYS.forEach(reader::get);
                    var cached = reader.getCachedMap();
                    return CACHED_KEYS.stream().filter(key -> !stored.get(key).equals(cached.get(key))).toList();
                }, List.of());
            }
        }
    }

    // They are added once, so they must survive the failover.
    private static class Listeners {
        private final List<Integer> expiredEntries = new CopyOnWriteArrayList<>();
        private final List<String> expiredObjects = new CopyOnWriteArrayList<>();
        private final List<String> extendedLists = new CopyOnWriteArrayList<>();

        Listeners(RedissonClient client) {
            client.getRedisNodes(RedisNodes.SINGLE).getInstance().setConfig("notify-keyspace-events", "KElx");
            EntryExpiredListener<Integer, String> listener = event -> expiredEntries.add(event.getKey());
            client.getMapCache("sessions").addListener(listener);
            client.getBucket("token").addListener((ExpiredObjectListener) expiredObjects::add);
            client.getList("tasks").addListener((ListAddListener) extendedLists::add);
        }

        void checkEvents(RedissonClient writer) throws InterruptedException {
            var sessions = writer.getMapCache("sessions");
            EXPIRING_KEYS.forEach(key -> sessions.put(key, "session", 1, TimeUnit.SECONDS));
            writer.getBucket("token").set("secret", Duration.ofSeconds(1));
            writer.getList("tasks").add("task");
            until("expired entries", () -> expiredEntries.stream().sorted().toList(), EXPIRING_KEYS);
            until("expired objects", () -> expiredObjects, List.of("token"));
            until("extended lists", () -> extendedLists, List.of("tasks"));
            Stream.of(expiredEntries, expiredObjects, extendedLists).forEach(List::clear);
        }
    }

    private static List<Integer> numbers(int start, int end) {
        return IntStream.range(start, end).boxed().toList();
    }

    // Calls `probe` until it returns the expected value.
    private static void until(String description, Supplier<Object> probe, Object expected)
            throws InterruptedException {
        var deadline = Instant.now().plus(TIMEOUT);
        var actual = probe.get();
        while (!Objects.equals(actual, expected) && Instant.now().isBefore(deadline)) {
            Thread.sleep(50);
            actual = probe.get();
        }
        check(description, actual, expected);
    }

    private static void check(String description, Object actual, Object expected) {
        if (!Objects.equals(actual, expected)) {
            throw new IllegalStateException(description + ": " + actual + ", expected " + expected);
        }
    }
}
