package dev.trilith;

import java.nio.charset.StandardCharsets;

/**
 * The leader of an election.
 *
 * @param value the value with which it has campaigned
 * @param token the fencing token of its lock
 */
public record Leader(byte[] value, long token) {
    static Leader of(Item item) {
        return new Leader(item.value(), item.version());
    }

    /** The value as UTF-8 text. */
    public String text() {
        return new String(value, StandardCharsets.UTF_8);
    }
}
