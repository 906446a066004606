package dev.trilith;

import java.nio.charset.StandardCharsets;
import java.util.Optional;

/**
 * A change of a key, or of all keys in a range of slots.
 *
 * @param item the current item of a put, or an initial item
 * @param before the previous item, if there was one and the watch has {@link WatchOptions#before}
 * @param revision increases with each change of the key
 * @param firstSlot the range of slots of {@link Kind#CLEAR}
 * @param lastSlot the end of the range, included
 */
public record Event(
        Kind kind,
        byte[] key,
        Optional<Item> item,
        Optional<Item> before,
        long revision,
        int firstSlot,
        int lastSlot) {
    /** What happened. */
    public enum Kind {
        /** The key was written. */
        PUT,
        /** The key was deleted. */
        DELETE,
        /** The item expired. */
        EXPIRE,
        /** All items in a range of slots were deleted. */
        CLEAR,
        /** An initial item, which existed when the watch started. */
        ITEM
    }

    static Event of(dev.trilith.v1.Event event) {
        Optional<Item> item = event.hasItem() ? Optional.of(Item.of(event.getItem())) : Optional.empty();
        Optional<Item> before =
                event.hasBefore() ? Optional.of(Item.of(event.getBefore())) : Optional.empty();
        Kind kind = Kind.valueOf(event.getKind().name().substring("KIND_".length()));
        byte[] key = event.getKey().toByteArray();
        return new Event(
                kind, key, item, before, event.getRevision(), event.getFirstSlot(), event.getLastSlot());
    }

    /** The key as UTF-8 text. */
    public String keyText() {
        return new String(key, StandardCharsets.UTF_8);
    }
}
