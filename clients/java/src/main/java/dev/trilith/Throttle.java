package dev.trilith;

import dev.trilith.RetryPolicy.Failure;
import java.util.concurrent.TimeUnit;

/**
 * Limits the calls for keys to an overloaded node. A rejection costs a node processor time too, so after
 * one the client repeats it for further calls, without sending them.
 */
final class Throttle {
    /** The node still gets this many calls at a time. It accepts twice as many. */
    private static final int MAX_CALLS_IN_OVERLOAD = 8;

    private int calls;
    private Failure rejection;
    private long rejectsUntil;

    /** Counts a call until {@link #end}, and returns null. Otherwise returns the node's last rejection. */
    synchronized Failure admit() {
        if (calls >= MAX_CALLS_IN_OVERLOAD && rejection != null && System.nanoTime() - rejectsUntil < 0) {
            return rejection;
        }
        calls++;
        return null;
    }

    /** Ends a call. {@code failure} is null if it had none. */
    synchronized void end(Failure failure) {
        calls--;
        if (failure != null && failure.reason() == Reason.OVERLOADED) {
            rejection = failure;
            rejectsUntil = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(failure.retryDelayMillis());
        }
    }
}
