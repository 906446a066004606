package dev.trilith;

import java.time.Duration;
import java.util.Arrays;
import java.util.function.Consumer;
import trilith.v1.Kv;

/** An option of a put: a time to live, the content type of the value, or a {@link Condition}. */
public sealed class PutOption permits Condition {
    private final Consumer<Kv.PutRequest.Builder> change;

    PutOption(Consumer<Kv.PutRequest.Builder> change) {
        this.change = change;
    }

    /** The item expires after this time, at least one millisecond. */
    public static PutOption ttl(Duration ttl) {
        return new PutOption(request -> request.setTtlMs(Arguments.ttlMillis(ttl)));
    }

    /** The value is JSON. */
    public static PutOption json() {
        return new PutOption(request -> request.setContent(Kv.ContentKind.JSON));
    }

    /** The value is text. */
    public static PutOption text() {
        return new PutOption(request -> request.setContent(Kv.ContentKind.TEXT));
    }

    static PutOption[] withJson(PutOption[] options) {
        PutOption[] all = Arrays.copyOf(options, options.length + 1, PutOption[].class);
        all[options.length] = json();
        return all;
    }

    void apply(Kv.PutRequest.Builder request) {
        change.accept(request);
    }
}
