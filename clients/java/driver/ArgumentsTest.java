package dev.trilith;

import java.time.Duration;
import java.util.List;

/** Arguments that only Java can express, and that a request cannot represent. */
final class ArgumentsTest {
    public static void main(String[] arguments) {
        Operation.put("k", "\ud83d\ude00");
        List<Runnable> calls = List.of(
                () -> Operation.put("k", "\ud83d"),
                () -> Operation.put("k", "v", Condition.version(1), Condition.exists()),
                () -> Operation.delete("k", Condition.version(1), Condition.exists()),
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
