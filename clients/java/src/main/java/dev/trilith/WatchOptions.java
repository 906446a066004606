package dev.trilith;

import com.google.protobuf.ByteString;
import trilith.v1.Kv;

/** What a watch returns. By default: all changes of the table from now on. */
public final class WatchOptions {
    final Kv.Interest.Builder interest = Kv.Interest.newBuilder();
    ByteString token = ByteString.EMPTY;
    boolean hasItems;

    /** Watches only keys with this prefix. */
    public WatchOptions prefix(String prefix) {
        interest.setPrefix(Arguments.utf8(prefix));
        return this;
    }

    /** Watches only keys with this prefix. */
    public WatchOptions prefix(byte[] prefix) {
        interest.setPrefix(ByteString.copyFrom(prefix));
        return this;
    }

    /** Returns all current items first, then their changes without a gap. */
    public WatchOptions withItems() {
        hasItems = true;
        return this;
    }

    /** Continues after the changes with this resume token, from an earlier watch of the table. */
    public WatchOptions token(byte[] token) {
        this.token = ByteString.copyFrom(token);
        return this;
    }
}
