package dev.trilith;

import com.google.protobuf.ByteString;
import java.time.Duration;
import java.util.function.Consumer;
import trilith.v1.Kv;

/** An option of a lock. */
public final class LockOption {
    private static final long DEFAULT_TTL_MILLIS = 10_000;
    /** A shorter TTL would not outlast the election of another leader. */
    private static final long MIN_TTL_MILLIS = 1000;

    private final Consumer<Kv.PutRequest.Builder> change;

    private LockOption(Consumer<Kv.PutRequest.Builder> change) {
        this.change = change;
    }

    /** How long the lock outlasts a holder that has failed. At least 1 second. Default: 10 seconds. */
    public static LockOption ttl(Duration ttl) {
        if (ttl.toMillis() < MIN_TTL_MILLIS) {
            throw new TrilithException.InvalidArgument("the TTL of a lock must be at least 1 second");
        }
        return new LockOption(request -> request.setTtlMs(ttl.toMillis()));
    }

    /** The value of the key, such as the name of the holder. Default: empty. */
    public static LockOption value(String value) {
        return new LockOption(request -> request.setValue(Arguments.utf8(value)));
    }

    /** The value of the key, such as the name of the holder. Default: empty. */
    public static LockOption value(byte[] value) {
        return new LockOption(request -> request.setValue(ByteString.copyFrom(value)));
    }

    /** The put that acquires a lock. */
    static Kv.PutRequest.Builder request(ByteString key, ByteString value, LockOption... options) {
        var request = Operation.putRequest(key, value, Condition.absent()).setTtlMs(DEFAULT_TTL_MILLIS);
        for (LockOption option : options) {
            option.change.accept(request);
        }
        return request;
    }
}
