package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.v1.ScanRequest;
import java.time.Duration;
import java.util.List;

/** What a scan reads. By default: all items of the table. */
public final class ScanOptions {
    final ScanRequest.Builder request = ScanRequest.newBuilder();

    /** Reads only keys with this prefix. */
    public ScanOptions prefix(String prefix) {
        request.setPrefix(Arguments.utf8(prefix));
        return this;
    }

    /** Reads only keys with this prefix. */
    public ScanOptions prefix(byte[] prefix) {
        request.setPrefix(ByteString.copyFrom(prefix));
        return this;
    }

    /** Reads keys from {@code start} (included) to {@code end} (excluded). An empty one has no effect. */
    public ScanOptions range(String start, String end) {
        request.setStart(Arguments.utf8(start)).setEnd(Arguments.utf8(end));
        return this;
    }

    /** Reads keys from {@code start} (included) to {@code end} (excluded). An empty one has no effect. */
    public ScanOptions range(byte[] start, byte[] end) {
        request.setStart(ByteString.copyFrom(start)).setEnd(ByteString.copyFrom(end));
        return this;
    }

    /** Reads at most this many items, at least one. */
    public ScanOptions limit(long limit) {
        request.setLimit(Pages.checkLimit(limit));
        return this;
    }

    /** Reads in descending key order. */
    public ScanOptions reverse() {
        request.setReverse(true);
        return this;
    }

    /** Reads only keys. The values of the items are empty. */
    public ScanOptions keysOnly() {
        request.setKeysOnly(true);
        return this;
    }

    /** Reads from any replica. Items may be out of date. */
    public ScanOptions stale() {
        request.setStale(true);
        return this;
    }

    /**
     * Reads all pages from one snapshot of each partition. It is held for this time after the first page.
     * Later pages fail with {@link TrilithException.SnapshotExpired}.
     */
    public ScanOptions snapshot(Duration time) {
        request.setSnapshotMs(Arguments.positiveMillis(time, "the time of a snapshot"));
        return this;
    }

    /** Continues after the {@link Page} with this cursor. Of the other options, only the limit may differ. */
    public ScanOptions cursor(byte[] cursor) {
        request.setCursor(ByteString.copyFrom(cursor));
        return this;
    }

    /** Reads only items with a JSON value that matches this filter, such as {@code $.age >= 18}. */
    public ScanOptions filter(String filter) {
        request.setFilter(filter);
        return this;
    }

    /** Reads the parts of JSON values that these paths select. */
    public ScanOptions paths(String... paths) {
        request.addAllPaths(List.of(paths));
        return this;
    }
}
