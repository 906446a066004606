package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.RetryPolicy.Decision;
import dev.trilith.RetryPolicy.Effect;
import dev.trilith.RetryPolicy.Failure;
import dev.trilith.RetryPolicy.FailureKind;
import dev.trilith.RetryPolicy.History;
import dev.trilith.v1.BatchRequest;
import dev.trilith.v1.ErrorDetail;
import dev.trilith.v1.KVGrpc;
import dev.trilith.v1.Result;
import dev.trilith.v1.Sequence;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;

/**
 * A batch of independent operations. It may have any length: it is sent in several requests, one after
 * another, and operations that were certainly not done are sent again.
 */
final class Batch {
    /** The limit on the reads of a batch or transaction: the highest that nodes allow. */
    static final int MAX_READ_BYTES = 16 << 20;

    private static final int MAX_OPERATIONS = 1000;
    /** Well below the limit of the nodes, so that one request does not delay others for long. */
    private static final int MAX_BYTES = 4 << 20;

    private final AsyncTable table;
    private final List<Operation> operations;
    private final OperationResult[] results;
    private final long deadline;
    /** Keys with a write and another operation. Their order matters, so they are not sent again. */
    private final Set<ByteString> orderedKeys;
    private volatile Attempts current;
    private volatile boolean isCancelled;

    /** Operations to send again, after a delay. */
    private static final class Repetition {
        private final List<Integer> indexes = new ArrayList<>();
        private long delayMillis;
    }

    Batch(AsyncTable table, List<Operation> operations) {
        this.table = table;
        this.operations = List.copyOf(operations);
        results = new OperationResult[operations.size()];
        deadline = System.nanoTime() + table.deadline.toNanos();
        orderedKeys = orderedKeys(operations);
    }

    CompletableFuture<List<OperationResult>> run() {
        var done = run(IntStream.range(0, results.length).boxed().toList(), 1);
        return table.deliver(done.thenApply(ignored -> List.of(results)), this::end);
    }

    private void end(boolean isCancelled) {
        this.isCancelled = isCancelled;
        Attempts attempts = current;
        if (isCancelled && attempts != null) {
            attempts.end(true);
        }
    }

    private CompletableFuture<Void> run(List<Integer> indexes, int round) {
        var again = new Repetition();
        return sendParts(indexes, round, again).thenCompose(ignored -> {
            if (again.indexes.isEmpty() || again.delayMillis >= remaining().toMillis()) {
                return CompletableFuture.completedFuture(null);
            }
            return Attempts.delay(again.delayMillis, TimeUnit.MILLISECONDS)
                    .thenCompose(now -> run(again.indexes, round + 1));
        });
    }

    private CompletableFuture<Void> sendParts(List<Integer> indexes, int round, Repetition again) {
        if (indexes.isEmpty() || isCancelled) {
            return CompletableFuture.completedFuture(null);
        }
        int length = partLength(indexes);
        return send(indexes.subList(0, length), round, again)
                .thenCompose(ignored -> sendParts(indexes.subList(length, indexes.size()), round, again));
    }

    private int partLength(List<Integer> indexes) {
        int bytes = 0;
        for (int length = 0; length < indexes.size(); length++) {
            bytes += operations.get(indexes.get(length)).message.getSerializedSize();
            if (length == MAX_OPERATIONS || (length > 0 && bytes > MAX_BYTES)) {
                return length;
            }
        }
        return indexes.size();
    }

    private CompletableFuture<Void> send(List<Integer> part, int round, Repetition again) {
        List<Operation> sent = part.stream().map(operations::get).toList();
        var attempts = new Attempts(table, sent.get(0).key, Effect.of(isWrite(sent)), remaining(), sent.size());
        current = attempts;
        var call = attempts.run(
                KVGrpc.getBatchMethod(), sequence -> request(table.name, sent, false, sequence));
        return call.handle((response, error) -> {
            attempts.end(false);
            if (error == null && response.getResultsCount() != sent.size()) {
                error = new TrilithException.Internal("the results do not match the operations");
            }
            for (int position = 0; position < sent.size(); position++) {
                int index = part.get(position);
                results[index] = error == null
                        ? result(index, response.getResults(position), attempts.history(), round, again)
                        : OperationResult.failed(errorOf(error));
            }
            return null;
        });
    }

    private OperationResult result(
            int index, Result result, History history, int round, Repetition again) {
        Operation operation = operations.get(index);
        boolean isOrdered = orderedKeys.contains(operation.key);
        if (isOrdered && !operation.isWrite() && history.ambiguous() > 0) {
            return OperationResult.failed(new TrilithException.Unavailable(
                    "the key could only be read after a later write of the batch may have been applied"));
        }
        if (!OperationResult.isError(result)) {
            return OperationResult.of(operation.message, result);
        }
        var failure = new Failure(FailureKind.REJECTED, result.getFailure());
        History own = history.with(failure);
        Effect effect = Effect.of(operation.isWrite());
        Decision decision = RetryPolicy.decide(effect, own, failure);
        ErrorDetail detail = failure.error().getDetail();
        boolean isLeftOut = detail.getOverLimit().getWhat() == dev.trilith.v1.Limit.LIMIT_READ_BYTES;
        boolean mayWork = isLeftOut || (decision.error() == null && failure.reason() != Reason.UNKNOWN_TABLE);
        if (mayWork && !isOrdered && (own.ambiguous() == 0 || !operation.isWrite())) {
            long backoff = Attempts.backoffMillis(round);
            long delay = isLeftOut ? 0 : Math.max(backoff, decision.minDelayMillis());
            again.delayMillis = Math.max(again.delayMillis, delay);
            again.indexes.add(index);
        }
        return OperationResult.failed(RetryPolicy.finalError(effect, own, failure));
    }

    private Duration remaining() {
        return Duration.ofNanos(deadline - System.nanoTime());
    }

    static boolean isWrite(List<Operation> operations) {
        return operations.stream().anyMatch(Operation::isWrite);
    }

    static BatchRequest request(
            String table, List<Operation> operations, boolean isAtomic, Sequence sequence) {
        var request = BatchRequest.newBuilder().setTable(table).setAtomic(isAtomic)
                .setMaxReadBytes(MAX_READ_BYTES);
        operations.forEach(operation -> request.addOperations(operation.message));
        if (sequence != null) {
            request.setSequence(sequence);
        }
        return request.build();
    }

    private static Set<ByteString> orderedKeys(List<Operation> operations) {
        Set<ByteString> seen = new HashSet<>();
        Set<ByteString> written = new HashSet<>();
        Set<ByteString> ordered = new HashSet<>();
        for (Operation operation : operations) {
            if (!seen.add(operation.key)) {
                ordered.add(operation.key);
            }
            if (operation.isWrite()) {
                written.add(operation.key);
            }
        }
        ordered.retainAll(written);
        return ordered;
    }

    private static TrilithException errorOf(Throwable error) {
        Throwable cause = AsyncTable.causeOf(error);
        return cause instanceof TrilithException known
                ? known
                : new TrilithException.Internal(cause.toString());
    }
}
