package dev.trilith;

import dev.trilith.v1.ContentKind;

/**
 * What an item contains. The kinds after {@link #JSON} are collections: their value is empty, and only
 * {@link Table#command} reads and changes their elements.
 */
public enum Content {
    /** Any bytes. */
    BYTES,
    /** Text. */
    TEXT,
    /** A JSON value. */
    JSON,
    /** A hash. */
    HASH,
    /** A list. */
    LIST,
    /** A set. */
    SET,
    /** A sorted set. */
    SORTED_SET,
    /** A stream. */
    STREAM;

    static Content of(ContentKind kind) {
        // A newer node may know more kinds.
        return kind == ContentKind.UNRECOGNIZED
                ? BYTES
                : valueOf(kind.name().substring("CONTENT_KIND_".length()));
    }
}
