package dev.trilith;

import trilith.v1.Kv;

/** The condition of a write. If it does not hold, nothing is written, and the result says so. */
public final class Condition extends PutOption {
    final Kv.Condition message;

    private Condition(Kv.Condition.Builder condition) {
        // All writes get their condition from Arguments.condition.
        super(request -> {});
        this.message = condition.build();
    }

    /** The key must not exist. */
    public static Condition absent() {
        return new Condition(Kv.Condition.newBuilder().setAbsent(true));
    }

    /** The key must exist. */
    public static Condition exists() {
        return new Condition(Kv.Condition.newBuilder().setExists(true));
    }

    /** The key must have this version. */
    public static Condition version(long version) {
        return new Condition(Kv.Condition.newBuilder().setVersion(version));
    }
}
