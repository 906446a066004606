package dev.trilith;

import dev.trilith.v1.GetRequest;
import java.time.Duration;
import java.util.List;
import java.util.function.Consumer;

/** An option of a get. */
public final class GetOption {
    private final Consumer<GetRequest.Builder> change;

    private GetOption(Consumer<GetRequest.Builder> change) {
        this.change = change;
    }

    /** Reads from any replica. The item may be out of date. */
    public static GetOption stale() {
        return new GetOption(request -> request.setStale(true));
    }

    /** Returns the parts of a JSON value that these paths select, such as {@code $.address.city}. */
    public static GetOption paths(String... paths) {
        return new GetOption(request -> request.addAllPaths(List.of(paths)));
    }

    /** Extends the time to live of the item to this time, if it is shorter. */
    public static GetOption touch(Duration ttl) {
        return new GetOption(request -> request.setTouchMs(Arguments.ttlMillis(ttl)));
    }

    void apply(GetRequest.Builder request) {
        change.accept(request);
    }
}
