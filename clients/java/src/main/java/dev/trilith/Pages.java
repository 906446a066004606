package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.Attempt.Outcome;
import dev.trilith.RetryPolicy.Effect;
import dev.trilith.v1.KVGrpc;
import dev.trilith.v1.QueryRequest;
import dev.trilith.v1.ScanRequest;
import io.grpc.MethodDescriptor;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiFunction;
import java.util.function.Function;

/**
 * The pages of a scan or query, which are read on demand. If a connection fails, another node continues
 * after the last page that arrived.
 */
public final class Pages implements AutoCloseable {
    private final AsyncTable table;
    private final Source<?, ?> source;
    /** The position after the last page. */
    private ByteString cursor;
    /** How many items may follow. 0: any number. */
    private long left;
    /** The timeout of the attempt that opened the stream. Its later pages may be as slow as its first one. */
    private long streamTimeoutMillis;
    /** Whether the open stream has returned a page. */
    private boolean hasPage;
    private volatile boolean isFinished;

    private record Response(List<dev.trilith.v1.Item> items, ByteString cursor) {}

    /** Requests pages, and has the open stream. */
    private static final class Source<Q, R> {
        private final MethodDescriptor<Q, R> method;
        private final BiFunction<ByteString, Long, Q> request;
        private final Function<R, Response> convert;
        private volatile Attempt<Q, R> stream;

        Source(
                MethodDescriptor<Q, R> method,
                BiFunction<ByteString, Long, Q> request,
                Function<R, Response> convert) {
            this.method = method;
            this.request = request;
            this.convert = convert;
        }

        boolean isOpen() {
            return stream != null;
        }

        void open(Attempts attempts, ByteString cursor, long limit) {
            // The stream has no deadline, because the caller decides how fast pages are read.
            stream = attempts.open(method, request.apply(cursor, limit));
        }

        CompletableFuture<Outcome<Response>> next(long timeoutMillis) {
            return stream.next(timeoutMillis).thenApply(outcome -> {
                Response page = outcome.response() == null ? null : convert.apply(outcome.response());
                return new Outcome<>(page, outcome.failure());
            });
        }

        /** Closes the stream, and returns it. */
        Attempt<Q, R> close() {
            Attempt<Q, R> closed = stream;
            stream = null;
            if (closed != null) {
                closed.cancel();
            }
            return closed;
        }
    }

    private Pages(AsyncTable table, Source<?, ?> source, ByteString cursor, long limit) {
        this.table = table;
        this.source = source;
        this.cursor = cursor;
        left = limit;
    }

    static Pages scan(AsyncTable table, ScanOptions options) {
        ScanRequest request = options.request.clone().setTable(table.name).build();
        return new Pages(table, new Source<>(
                KVGrpc.getScanMethod(),
                (cursor, limit) -> request.toBuilder().setCursor(cursor).setLimit(limit).build(),
                response -> new Response(response.getItemsList(), response.getCursor())),
                request.getCursor(), request.getLimit());
    }

    static Pages query(AsyncTable table, String index, QueryOptions options) {
        QueryRequest request = options.request.clone().setTable(table.name).setIndex(index).build();
        return new Pages(table, new Source<>(
                KVGrpc.getQueryMethod(),
                (cursor, limit) -> request.toBuilder().setCursor(cursor).setLimit(limit).build(),
                response -> new Response(response.getItemsList(), response.getCursor())),
                request.getCursor(), request.getLimit());
    }

    static long checkLimit(long limit) {
        if (limit < 1) {
            throw new TrilithException.InvalidArgument("the limit must be at least 1");
        }
        return limit;
    }

    /**
     * The next page, which is empty at the end. The deadline applies to each page. Wait for a page before
     * you request the next one.
     */
    public CompletableFuture<List<Item>> next() {
        var page = CompletableFuture.completedFuture(newAttempts()).thenCompose(this::read);
        return table.deliver(page, isCancelled -> {
            if (isCancelled) {
                close();
            }
        });
    }

    /** Ends the scan or query. */
    @Override
    public void close() {
        isFinished = true;
        source.close();
    }

    private CompletableFuture<List<Item>> read(Attempts attempts) {
        if (isFinished) {
            return CompletableFuture.completedFuture(List.of());
        }
        if (!source.isOpen()) {
            source.open(attempts, cursor, left);
            streamTimeoutMillis = attempts.timeoutMillis();
            hasPage = false;
        }
        long timeoutMillis = Math.max(streamTimeoutMillis, attempts.timeoutMillis());
        return source.next(timeoutMillis).thenCompose(outcome -> {
            if (isFinished) {
                return read(attempts);
            }
            if (outcome.failure() != null) {
                return attempts.afterFailure(source.close(), outcome.failure())
                        .thenCompose(ignored -> read(attempts));
            }
            if (outcome.response() == null) {
                // The node has ended its stream. There are more pages if the last one had a cursor.
                source.close();
                isFinished = cursor.isEmpty() || !hasPage;
                return read(attempts);
            }
            hasPage = true;
            List<Item> items = accept(outcome.response());
            // With a filter, a page may have a cursor and no items.
            return items.isEmpty() ? read(newAttempts()) : CompletableFuture.completedFuture(items);
        });
    }

    private List<Item> accept(Response page) {
        cursor = page.cursor;
        List<dev.trilith.v1.Item> items = page.items;
        isFinished |= cursor.isEmpty();
        if (left > 0) {
            items = items.subList(0, (int) Math.min(left, items.size()));
            left -= items.size();
            isFinished |= left == 0;
        }
        if (isFinished) {
            source.close();
        }
        return items.stream().map(Item::of).toList();
    }

    private Attempts newAttempts() {
        return new Attempts(table, null, Effect.READ_ONLY, table.deadline);
    }
}
