package dev.trilith;

import com.google.protobuf.ByteString;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;

/** Converts the arguments of calls, and rejects those that a request cannot represent. */
final class Arguments {
    private Arguments() {}

    /** Encodes text. Java itself would replace half of a surrogate pair with a question mark. */
    static ByteString utf8(String text) {
        for (int index = 0; index < text.length(); ) {
            int point = text.codePointAt(index);
            if (point >= Character.MIN_SURROGATE && point <= Character.MAX_SURROGATE) {
                throw new TrilithException.InvalidArgument("the text has half of a surrogate pair");
            }
            index += Character.charCount(point);
        }
        return ByteString.copyFromUtf8(text);
    }

    /** Encodes an argument of a command. */
    static ByteString commandArgument(Object argument) {
        if (argument instanceof byte[] bytes) {
            return ByteString.copyFrom(bytes);
        }
        if (argument instanceof String || argument instanceof Number) {
            return utf8(argument.toString());
        }
        throw new TrilithException.InvalidArgument("an argument must be a String, a byte[] or a Number");
    }

    static long ttlMillis(Duration ttl) {
        return positiveMillis(ttl, "a TTL");
    }

    /** A time in milliseconds. It is never 0, which has a special meaning in the protocol. */
    static long positiveMillis(Duration time, String name) {
        if (time.isNegative() || time.isZero()) {
            throw new TrilithException.InvalidArgument(name + " must be greater than zero");
        }
        return Math.max(1, time.toMillis());
    }

    /** The condition among the options of a write. */
    static Optional<dev.trilith.v1.Condition> condition(PutOption[] options) {
        dev.trilith.v1.Condition found = null;
        for (PutOption option : options) {
            if (Objects.requireNonNull(option) instanceof Condition condition) {
                if (found != null) {
                    throw new TrilithException.InvalidArgument("a write has at most one condition");
                }
                found = condition.message;
            }
        }
        return Optional.ofNullable(found);
    }
}
