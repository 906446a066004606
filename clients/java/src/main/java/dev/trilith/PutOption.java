package dev.trilith;

import dev.trilith.v1.ContentKind;
import dev.trilith.v1.PutRequest;
import java.time.Duration;
import java.util.Arrays;
import java.util.function.Consumer;

/** An option of a put: a time to live, the content type of the value, or a {@link Condition}. */
public sealed class PutOption permits Condition {
    private final Consumer<PutRequest.Builder> change;

    PutOption(Consumer<PutRequest.Builder> change) {
        this.change = change;
    }

    /** The item expires after this time, at least one millisecond. */
    public static PutOption ttl(Duration ttl) {
        return new PutOption(request -> request.setTtlMs(Arguments.ttlMillis(ttl)));
    }

    /** The value is JSON. The node rejects invalid JSON. */
    public static PutOption json() {
        return new PutOption(request -> request.setContent(ContentKind.CONTENT_KIND_JSON));
    }

    /** The value is text. The node rejects invalid UTF-8. */
    public static PutOption text() {
        return new PutOption(request -> request.setContent(ContentKind.CONTENT_KIND_TEXT));
    }

    static PutOption[] withJson(PutOption[] options) {
        PutOption[] all = Arrays.copyOf(options, options.length + 1, PutOption[].class);
        all[options.length] = json();
        return all;
    }

    void apply(PutRequest.Builder request) {
        change.accept(request);
    }
}
