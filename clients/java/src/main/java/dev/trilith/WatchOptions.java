package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.v1.Interest;

/** What a watch returns. By default: all changes of the table from now on. */
public final class WatchOptions {
    final Interest.Builder interest = Interest.newBuilder();
    ByteString token = ByteString.EMPTY;
    boolean hasItems;
    boolean restartsIfCompacted;

    /** Watches only this key. */
    public WatchOptions key(String key) {
        selection().setKey(Arguments.utf8(key));
        return this;
    }

    /** Watches only this key. */
    public WatchOptions key(byte[] key) {
        selection().setKey(ByteString.copyFrom(key));
        return this;
    }

    /** Watches only keys with this prefix. */
    public WatchOptions prefix(String prefix) {
        selection().setPrefix(Arguments.utf8(prefix));
        return this;
    }

    /** Watches only keys with this prefix. */
    public WatchOptions prefix(byte[] prefix) {
        selection().setPrefix(ByteString.copyFrom(prefix));
        return this;
    }

    /** Watches keys from {@code start} (included) to {@code end} (excluded). An empty one has no effect. */
    public WatchOptions range(String start, String end) {
        selection().getRangeBuilder().setStart(Arguments.utf8(start)).setEnd(Arguments.utf8(end));
        return this;
    }

    /** Watches keys from {@code start} (included) to {@code end} (excluded). An empty one has no effect. */
    public WatchOptions range(byte[] start, byte[] end) {
        selection().getRangeBuilder().setStart(ByteString.copyFrom(start)).setEnd(ByteString.copyFrom(end));
        return this;
    }

    /** Returns items without their values. */
    public WatchOptions keysOnly() {
        interest.setWithoutValues(true);
        return this;
    }

    /** Returns the previous item of each change too. The table must record it. */
    public WatchOptions before() {
        interest.setBefore(true);
        return this;
    }

    /** Restarts with all items if the changes after the position are no longer available. */
    public WatchOptions restartIfCompacted() {
        restartsIfCompacted = true;
        return this;
    }

    /** Returns all current items first, then their changes without a gap. It has no effect with a token. */
    public WatchOptions withItems() {
        hasItems = true;
        return this;
    }

    /** Continues after the changes with this resume token, from an earlier watch of the table. */
    public WatchOptions token(byte[] token) {
        this.token = ByteString.copyFrom(token);
        return this;
    }

    /** The interest, to select its keys. A second selection would replace the first one. */
    private Interest.Builder selection() {
        if (interest.getWhichCase() != Interest.WhichCase.WHICH_NOT_SET) {
            throw new TrilithException.InvalidArgument("a watch has at most one key, prefix or range");
        }
        return interest;
    }
}
