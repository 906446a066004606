package dev.trilith;

import dev.trilith.v1.GetResponse;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Optional;

/**
 * A key with its value.
 *
 * @param version increases with each change of the key, and is never reused
 * @param content the content type of the value, or the type of a collection
 * @param ttl the remaining time to live, if the item expires
 * @param size the number of elements of a collection, or the length of a value that was left out. Otherwise 0
 */
public record Item(
        byte[] key, byte[] value, long version, Content content, Optional<Duration> ttl, long size) {
    static Item of(dev.trilith.v1.Item item) {
        return new Item(
                item.getKey().toByteArray(),
                item.getValue().toByteArray(),
                item.getVersion(),
                Content.of(item.getContent()),
                item.hasTtlMs() ? Optional.of(Duration.ofMillis(item.getTtlMs())) : Optional.empty(),
                item.getSize());
    }

    static Optional<Item> of(GetResponse response) {
        return response.hasItem() ? Optional.of(of(response.getItem())) : Optional.empty();
    }

    /** The value as UTF-8 text. */
    public String text() {
        return new String(value, StandardCharsets.UTF_8);
    }

    /** The value as JSON text, for the JSON library of the application. */
    public String json() {
        return text();
    }

    /** The key as UTF-8 text. */
    public String keyText() {
        return new String(key, StandardCharsets.UTF_8);
    }
}
