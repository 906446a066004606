package dev.trilith;

import trilith.v1.Kv;

/** The options of a new index. By default it contains strings, which need not be unique. */
public final class IndexOptions {
    final Kv.IndexSettings.Builder settings = Kv.IndexSettings.newBuilder();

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
        settings.setType(Kv.IndexType.valueOf(type.name()));
        return this;
    }

    /** Keys with the same {@code {tag}} must have different values. */
    public IndexOptions unique() {
        settings.setUnique(true);
        return this;
    }
}
