package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.v1.PutRequest;
import java.time.Duration;
import java.util.function.Consumer;

/** An option of a lock. */
public final class LockOption {
    /** It is valid in a table that allows only JSON. */
    static final ByteString DEFAULT_VALUE = ByteString.copyFromUtf8("{}");

    private static final long DEFAULT_TTL_MILLIS = 10_000;
    /** A shorter TTL would not outlast the election of another leader. */
    private static final long MIN_TTL_MILLIS = 1000;

    private final Consumer<PutRequest.Builder> change;

    private LockOption(Consumer<PutRequest.Builder> change) {
        this.change = change;
    }

    /** How long the lock outlasts a holder that has failed. At least 1 second. Default: 10 seconds. */
    public static LockOption ttl(Duration ttl) {
        if (ttl.toMillis() < MIN_TTL_MILLIS) {
            throw new TrilithException.InvalidArgument("the TTL of a lock must be at least 1 second");
        }
        return new LockOption(request -> request.setTtlMs(ttl.toMillis()));
    }

    /** The value of the key, such as the name of the holder. Default: <code>{}</code>. */
    public static LockOption value(String value) {
        return new LockOption(request -> request.setValue(Arguments.utf8(value)));
    }

    /** The value of the key, such as the name of the holder. Default: <code>{}</code>. */
    public static LockOption value(byte[] value) {
        return new LockOption(request -> request.setValue(ByteString.copyFrom(value)));
    }

    /** The put that acquires a lock. */
    static PutRequest.Builder request(ByteString key, ByteString value, LockOption... options) {
        var request = Operation.putRequest(key, value, Condition.absent()).setTtlMs(DEFAULT_TTL_MILLIS);
        for (LockOption option : options) {
            option.change.accept(request);
        }
        return request;
    }
}
