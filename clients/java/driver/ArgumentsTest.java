package dev.trilith;

import java.nio.file.Path;
import java.time.Duration;
import java.util.List;

/** Arguments that only Java can express, and that a request cannot represent. */
final class ArgumentsTest {
    public static void main(String[] arguments) {
        Operation.put("k", "\ud83d\ude00");
        // No node listens, so a call that is sent has another error.
        Table db = Trilith.connect(new Options().deadline(Duration.ofMillis(50)), "127.0.0.1:9");
        PutOption ttl = PutOption.ttl(Duration.ofSeconds(1));
        List<Runnable> calls = List.of(
                () -> Operation.put("k", "\ud83d"),
                () -> Operation.put("k", "v", Condition.version(1), Condition.exists()),
                () -> Operation.delete("k", Condition.version(1), Condition.exists()),
                () -> Operation.add("k", 1, PutOption.json()),
                () -> Operation.add("k", 1, ttl, Condition.exists()),
                () -> db.batchAtomic(List.of(Operation.add("k", 1, ttl))),
                () -> db.deletePrefix(""),
                () -> db.count("i", new QueryOptions().limit(1)),
                () -> db.tryLock("k", Duration.ofSeconds(-1)),
                () -> LockOption.ttl(Duration.ofMillis(999)),
                () -> new ScanOptions().snapshot(Duration.ZERO),
                () -> new QueryOptions().equalTo("a").missing(),
                () -> new WatchOptions().key("a").prefix("b"),
                () -> new TableOptions().partitions(0),
                () -> Options.fromUserFolder(Path.of("/no/such/folder")),
                () -> Arguments.commandArgument(null),
                () -> Arguments.commandArgument(List.of("a")),
                () -> Operation.get("k", GetOption.touch(Duration.ofSeconds(-1))));
        for (Runnable call : calls) {
            try {
                call.run();
            } catch (TrilithException.InvalidArgument expected) {
                continue;
            }
            throw new AssertionError("call " + calls.indexOf(call) + " was accepted");
        }
    }
}
