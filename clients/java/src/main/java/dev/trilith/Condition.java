package dev.trilith;

/**
 * The condition of a write. If it does not hold, nothing is written, and the result says so. In a
 * transaction or an atomic batch it is a {@link TrilithException.ConditionNotMet}.
 */
public final class Condition extends PutOption {
    final dev.trilith.v1.Condition message;

    private Condition(dev.trilith.v1.Condition.Builder condition) {
        // All writes get their condition from Arguments.condition.
        super(request -> {});
        this.message = condition.build();
    }

    /** The key must not exist. */
    public static Condition absent() {
        return new Condition(dev.trilith.v1.Condition.newBuilder().setExists(false));
    }

    /** The key must exist. */
    public static Condition exists() {
        return new Condition(dev.trilith.v1.Condition.newBuilder().setExists(true));
    }

    /** The key must have this version. 0: it must not exist. */
    public static Condition version(long version) {
        return new Condition(dev.trilith.v1.Condition.newBuilder().setVersion(version));
    }
}
