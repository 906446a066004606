package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.v1.IndexRange;
import dev.trilith.v1.IndexValues;
import dev.trilith.v1.QueryRequest;
import java.time.Duration;
import java.util.List;

/**
 * Which items of an index a query reads. By default: all. Values are text, which is parsed as the type of
 * the index.
 */
public final class QueryOptions {
    final QueryRequest.Builder request = QueryRequest.newBuilder();

    /** Reads items with this value. */
    public QueryOptions equalTo(String value) {
        condition().setEquals(value);
        return this;
    }

    /** Reads items with one of these values. */
    public QueryOptions in(String... values) {
        condition().setAnyOf(IndexValues.newBuilder().addAllValues(List.of(values)));
        return this;
    }

    /** Reads items without a value. */
    public QueryOptions missing() {
        condition().setMissing(QueryRequest.Missing.getDefaultInstance());
        return this;
    }

    /** Reads items whose value has this prefix. Only for indexes of strings. */
    public QueryOptions prefix(String prefix) {
        condition().setPrefix(prefix);
        return this;
    }

    /** Reads items from the value {@code from} (included) to {@code to} (excluded). Null: no limit. */
    public QueryOptions range(String from, String to) {
        var range = IndexRange.newBuilder();
        if (from != null) {
            range.setStart(from);
        }
        if (to != null) {
            range.setEnd(to);
        }
        condition().setRange(range);
        return this;
    }

    /** Reads at most this many items, at least one. */
    public QueryOptions limit(long limit) {
        request.setLimit(Pages.checkLimit(limit));
        return this;
    }

    /** Reads in descending order. */
    public QueryOptions reverse() {
        request.setReverse(true);
        return this;
    }

    /** Reads only keys. The values of the items are empty. */
    public QueryOptions keysOnly() {
        request.setKeysOnly(true);
        return this;
    }

    /** Reads from any replica. Items may be out of date. */
    public QueryOptions stale() {
        request.setStale(true);
        return this;
    }

    /**
     * Reads all pages from one snapshot of each partition. It is held for this time after the first page.
     * Later pages fail with {@link TrilithException.SnapshotExpired}.
     */
    public QueryOptions snapshot(Duration time) {
        request.setSnapshotMs(Arguments.positiveMillis(time, "the time of a snapshot"));
        return this;
    }

    /** Continues after the {@link Page} with this cursor. Of the other options, only the limit may differ. */
    public QueryOptions cursor(byte[] cursor) {
        request.setCursor(ByteString.copyFrom(cursor));
        return this;
    }

    /** The request, to set its condition. A second one would replace the first one. */
    private QueryRequest.Builder condition() {
        if (request.getWhichCase() != QueryRequest.WhichCase.WHICH_NOT_SET) {
            throw new TrilithException.InvalidArgument("a query has at most one condition");
        }
        return request;
    }
}
