package dev.trilith;

import dev.trilith.v1.IndexSettings;
import dev.trilith.v1.IndexType;

/** The options of a new index. By default it contains strings, which need not be unique. */
public final class IndexOptions {
    final IndexSettings.Builder settings = IndexSettings.newBuilder();

    /** The type of the indexed values. */
    public enum Type {
        /** A string. */
        STRING,
        /** A number. */
        NUMBER,
        /** True or false. */
        BOOL,
        /** An RFC 3339 string, with millisecond precision. */
        TIMESTAMP
    }

    /** Indexes values of this type. Values of other types are not in the index. */
    public IndexOptions type(Type type) {
        settings.setType(IndexType.valueOf("INDEX_TYPE_" + type.name()));
        return this;
    }

    /** Keys with the same {@code {tag}} must have different values. */
    public IndexOptions unique() {
        settings.setUnique(true);
        return this;
    }
}
