// Tests the operations of Jedis: Rounds (plain|cluster) ADDRESS...
//
// With --survive it writes one key after another until its standard input is closed, while a node
// is killed. Then it checks that every acknowledged key exists. It prints the number of
// acknowledged writes after every ten, so that the caller can follow the progress.

import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.atomic.AtomicBoolean;
import redis.clients.jedis.AbstractTransaction;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.Response;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.exceptions.JedisException;
import redis.clients.jedis.params.ScanParams;
import redis.clients.jedis.params.SetParams;
import redis.clients.jedis.resps.ScanResult;

public final class Rounds {
    private static final long RECOVERY_TIMEOUT_MILLISECONDS = limit(30_000);
    // After each write. The nodes and the other clients need the processors too.
    private static final long PAUSE_MILLISECONDS = 10;

    public static void main(String[] arguments) throws Exception {
        List<String> words = new ArrayList<>(Arrays.asList(arguments));
        boolean survives = words.remove("--survive");
        boolean cluster = words.remove(0).equals("cluster");
        try (UnifiedJedis client = open(cluster, words)) {
            if (survives) {
                survive(client, cluster);
            } else {
                rounds(client, cluster, words);
            }
        }
        System.out.println("done");
    }

    private static UnifiedJedis open(boolean cluster, List<String> addresses) {
        Set<HostAndPort> nodes = new HashSet<>();
        addresses.forEach(address -> nodes.add(HostAndPort.from(address)));
        return cluster ? RedisClusterClient.create(nodes) : RedisClient.create(HostAndPort.from(addresses.get(0)));
    }

    private static void rounds(UnifiedJedis client, boolean cluster, List<String> addresses) {
        String name = cluster ? "jedis-cluster" : "jedis";
        String key = name + "-greeting";
        client.del(key);
        check("set", client.set(key, "hello"), "OK");
        check("get", client.get(key), "hello");
        check("set nx", client.set(key, "no", SetParams.setParams().nx()), null);
        check("setGet", client.setGet(key, "there"), "hello");
        check("append", client.append(key, "!"), 6L);
        check("expire", client.expire(key, 100), 1L);
        check("ttl", client.ttl(key) > 90, true);
        check("persist", client.persist(key), 1L);
        check("getDel", client.getDel(key), "there!");
        check("get of a missing key", client.get(key), null);
        String counter = name + "-counter";
        client.del(counter);
        check("incr", client.incr(counter), 1L);
        check("incrBy", client.incrBy(counter, 41), 42L);
        check("incrByFloat", client.incrByFloat(counter, 0.5), 42.5);
        try {
            client.incr(counter);
            fail("incr accepts a value that is not an integer");
        } catch (JedisDataException error) {
            check("error", error.getMessage(), "ERR value is not an integer or out of range");
        }

        // In a cluster the keys are in many slots, so they are written one by one. A server that
        // forwards accepts them in one command.
        String[] keys = new String[100];
        for (int number = 0; number < keys.length; number++) {
            keys[number] = name + "-many-" + number;
            client.set(keys[number], "" + number);
        }
        if (!cluster) {
            List<String> values = client.mget(keys);
            for (int number = 0; number < keys.length; number++) {
                check("mget", values.get(number), "" + number);
            }
            Set<String> found = new TreeSet<>();
            String cursor = ScanParams.SCAN_POINTER_START;
            do {
                ScanResult<String> page =
                        client.scan(cursor, new ScanParams().match(name + "-many-*").count(13));
                found.addAll(page.getResult());
                cursor = page.getCursor();
            } while (!cursor.equals(ScanParams.SCAN_POINTER_START));
            check("scan", found, new TreeSet<>(Arrays.asList(keys)));
            check("del", client.del(keys), 100L);
        }
        for (int number = 0; number < keys.length; number++) {
            check("get", client.get(keys[number]), cluster ? "" + number : null);
        }

        try (var pipeline = client.pipelined()) {
            List<Response<String>> replies = new ArrayList<>();
            for (int number = 0; number < 200; number++) {
                pipeline.set(name + "-pipe-" + number, "" + number);
                replies.add(pipeline.get(name + "-pipe-" + number));
            }
            pipeline.sync();
            for (int number = 0; number < 200; number++) {
                check("pipeline", replies.get(number).get(), "" + number);
            }
        }

        // Jedis has no transactions for clusters, so they need a single server.
        if (!cluster) {
            String one = "{" + name + "}-a";
            String other = "{" + name + "}-b";
            client.del(one, other);
            try (AbstractTransaction transaction = client.multi()) {
                transaction.set(one, "1");
                transaction.incr(one);
                transaction.set(other, "x");
                check("multi", transaction.exec(), List.of("OK", 2L, "OK"));
            }
            try (Jedis jedis = new Jedis(HostAndPort.from(addresses.get(0)))) {
                jedis.watch(one);
                client.set(one, "changed");
                var transaction = jedis.multi();
                transaction.set(one, "lost");
                check("exec of a changed key", transaction.exec(), null);
            }
            check("after an aborted transaction", client.get(one), "changed");
        }
    }

    private static void survive(UnifiedJedis client, boolean cluster) throws Exception {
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
        List<String> acknowledged = new ArrayList<>();
        long errors = 0;
        long lostSince = 0;
        for (int number = 0; !ended.get(); number++) {
            String key = "survive-jedis-" + cluster + "-" + number;
            try {
                client.set(key, key);
            } catch (JedisException error) {
                // The outcome is unknown. Continue with the next key.
                errors++;
                lostSince = lostSince == 0 ? System.currentTimeMillis() : lostSince;
                if (System.currentTimeMillis() - lostSince > RECOVERY_TIMEOUT_MILLISECONDS) {
                    throw error;
                }
                Thread.sleep(20);
                continue;
            }
            lostSince = 0;
            acknowledged.add(key);
            if (acknowledged.size() % 10 == 0) {
                System.out.println("acknowledged " + acknowledged.size());
            }
            Thread.sleep(PAUSE_MILLISECONDS);
        }
        for (String key : acknowledged) {
            check(key + " was acknowledged", client.get(key), key);
        }
        System.out.println(acknowledged.size() + " acknowledged and found, " + errors + " errors");
    }

    private static void check(String description, Object actual, Object expected) {
        if (!Objects.equals(actual, expected)) {
            fail(description + ": " + actual + ", expected " + expected);
        }
    }

    private static void fail(String message) {
        System.err.println(message);
        System.exit(1);
    }

    /** Only `make bench-limits` enforces limits on time. Otherwise they only end hangs. */
    private static long limit(long milliseconds) {
        return "yes".equals(System.getenv("E2E_LIMITS")) ? milliseconds : 240_000;
    }
}
