package dev.trilith;

import com.google.protobuf.ByteString;
import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Function;
import trilith.v1.KVGrpc;
import trilith.v1.Kv;

/**
 * The keys of a table, with calls that return futures. A future fails with a {@link TrilithException}.
 * Cancelling it ends the waiting, but a write may still be applied.
 */
public final class AsyncTable {
    final Cluster cluster;
    final String name;
    final Duration deadline;
    /** Completes the futures, and so runs the code of the application that depends on them. */
    private final Executor executor;

    AsyncTable(Cluster cluster, String name, Duration deadline, Executor executor) {
        this.cluster = cluster;
        this.name = name;
        this.deadline = deadline;
        this.executor = executor;
    }

    /** Reads an item. See {@link Table#get(String, GetOption...)}. */
    public CompletableFuture<Optional<Item>> get(String key, GetOption... options) {
        return get(Arguments.utf8(key), options);
    }

    /** Reads an item. See {@link Table#get(String, GetOption...)}. */
    public CompletableFuture<Optional<Item>> get(byte[] key, GetOption... options) {
        return get(ByteString.copyFrom(key), options);
    }

    /** Writes a key. See {@link Table#put(String, String, PutOption...)}. */
    public CompletableFuture<WriteResult> put(String key, String value, PutOption... options) {
        return put(Arguments.utf8(key), Arguments.utf8(value), options);
    }

    /** Writes a key. See {@link Table#put(String, String, PutOption...)}. */
    public CompletableFuture<WriteResult> put(String key, byte[] value, PutOption... options) {
        return put(Arguments.utf8(key), ByteString.copyFrom(value), options);
    }

    /** Writes a key. See {@link Table#put(String, String, PutOption...)}. */
    public CompletableFuture<WriteResult> put(byte[] key, byte[] value, PutOption... options) {
        return put(ByteString.copyFrom(key), ByteString.copyFrom(value), options);
    }

    /** Deletes a key. See {@link Table#delete(String, Condition...)}. */
    public CompletableFuture<DeleteResult> delete(String key, Condition... conditions) {
        return delete(Arguments.utf8(key), conditions);
    }

    /** Deletes a key. See {@link Table#delete(String, Condition...)}. */
    public CompletableFuture<DeleteResult> delete(byte[] key, Condition... conditions) {
        return delete(ByteString.copyFrom(key), conditions);
    }

    /** Checks whether a key exists. */
    public CompletableFuture<Boolean> exists(String key) {
        return exists(Arguments.utf8(key));
    }

    /** Checks whether a key exists. */
    public CompletableFuture<Boolean> exists(byte[] key) {
        return exists(ByteString.copyFrom(key));
    }

    /** Adds to an integer. See {@link Table#add(String, long)}. */
    public CompletableFuture<AddResult> add(String key, long by) {
        return add(Arguments.utf8(key), by);
    }

    /** Adds to an integer. See {@link Table#add(String, long)}. */
    public CompletableFuture<AddResult> add(byte[] key, long by) {
        return add(ByteString.copyFrom(key), by);
    }

    /** Changes parts of a JSON value. See {@link Table#patch(String, Patch, Condition...)}. */
    public CompletableFuture<WriteResult> patch(String key, Patch patch, Condition... conditions) {
        return patch(Arguments.utf8(key), patch, conditions);
    }

    /** Changes parts of a JSON value. See {@link Table#patch(String, Patch, Condition...)}. */
    public CompletableFuture<WriteResult> patch(byte[] key, Patch patch, Condition... conditions) {
        return patch(ByteString.copyFrom(key), patch, conditions);
    }

    /** Runs many independent operations. See {@link Table#batch}. */
    public CompletableFuture<BatchResult> batch(List<Operation> operations) {
        return new Batch(this, operations).run();
    }

    /** Runs all operations or none. See {@link Table#batchAtomic}. */
    public CompletableFuture<BatchResult> batchAtomic(List<Operation> operations) {
        ByteString key = operations.isEmpty() ? null : operations.get(0).key;
        return call(key, Batch.isWrite(operations), KVGrpc.getBatchMethod(),
                retry -> Batch.request(name, operations, true, retry),
                response -> new BatchResult(response.getApplied(), results(response.getResultsList())));
    }

    /** Runs a transaction. See {@link Table#txn}. */
    public CompletableFuture<TxnResult> txn(Txn txn) {
        var request = txn.request().setTable(name);
        return call(txn.key(), txn.isWrite(), KVGrpc.getTxnMethod(),
                retry -> retry == null ? request.build() : request.setRetry(retry).build(),
                response -> new TxnResult(response.getSucceeded(), results(response.getResultsList())));
    }

    /** Runs a Redis command. See {@link Table#command}. */
    public CompletableFuture<Reply> command(String command, Object... arguments) {
        var request = Kv.CommandRequest.newBuilder().setTable(name).addArguments(Arguments.utf8(command));
        for (Object argument : arguments) {
            request.addArguments(Arguments.commandArgument(argument));
        }
        // The first key of most commands. After a wrong guess the node forwards the command.
        int position = command.regionMatches(true, 0, "eval", 0, 4) ? 3 : 1;
        ByteString key = position < request.getArgumentsCount() ? request.getArguments(position) : null;
        // The client does not know which commands write.
        return call(key, true, KVGrpc.getCommandMethod(),
                retry -> request.setRetry(retry).build(), Reply::of);
    }

    /** Reads items in key order, page by page. */
    public Pages scan(ScanOptions options) {
        return Pages.scan(this, options);
    }

    /** Reads the items that an index selects, in index order and page by page. */
    public Pages query(String index, QueryOptions options) {
        return Pages.query(this, index, options);
    }

    /** Starts a watch. See {@link Table#watch}. */
    public CompletableFuture<Watch> watch(WatchOptions options) {
        return Watch.start(this, options);
    }

    /**
     * Hands a result over to the application. {@code end} is told whether the application has cancelled
     * the future.
     */
    <T> CompletableFuture<T> deliver(CompletableFuture<T> source, Consumer<Boolean> end) {
        var result = new CompletableFuture<T>();
        result.whenComplete((value, error) -> end.accept(result.isCancelled()));
        source.whenCompleteAsync((value, error) -> {
            if (error == null) {
                result.complete(value);
            } else {
                result.completeExceptionally(causeOf(error));
            }
        }, executor);
        return result;
    }

    /** The error of a future, without the wrapper that dependent futures add. */
    static Throwable causeOf(Throwable error) {
        return error instanceof CompletionException && error.getCause() != null ? error.getCause() : error;
    }

    private CompletableFuture<Optional<Item>> get(ByteString key, GetOption... options) {
        var request = Operation.getRequest(key, options).setTable(name).build();
        return call(key, false, KVGrpc.getGetMethod(), retry -> request, Item::of);
    }

    private CompletableFuture<WriteResult> put(ByteString key, ByteString value, PutOption... options) {
        var request = Operation.putRequest(key, value, options).setTable(name);
        return call(key, true, KVGrpc.getPutMethod(),
                retry -> request.setRetry(retry).build(), WriteResult::of);
    }

    private CompletableFuture<DeleteResult> delete(ByteString key, Condition... conditions) {
        var request = Operation.deleteRequest(key, conditions).setTable(name);
        return call(key, true, KVGrpc.getDeleteMethod(),
                retry -> request.setRetry(retry).build(), DeleteResult::of);
    }

    private CompletableFuture<Boolean> exists(ByteString key) {
        var request = Kv.ExistsRequest.newBuilder().setTable(name).setKey(key).build();
        return call(key, false, KVGrpc.getExistsMethod(), retry -> request, Kv.ExistsResponse::getExists);
    }

    private CompletableFuture<AddResult> add(ByteString key, long by) {
        return modify(Kv.ModifyRequest.newBuilder().setKey(key).setAdd(by),
                response -> new AddResult(response.getNumber(), response.getVersion()));
    }

    private CompletableFuture<WriteResult> patch(ByteString key, Patch patch, Condition... conditions) {
        var request = Kv.ModifyRequest.newBuilder().setKey(key);
        patch.apply(request);
        Arguments.condition(conditions).ifPresent(request::setCondition);
        return modify(request, WriteResult::of);
    }

    private <T> CompletableFuture<T> modify(
            Kv.ModifyRequest.Builder request, Function<Kv.ModifyResponse, T> convert) {
        request.setTable(name);
        return call(request.getKey(), true, KVGrpc.getModifyMethod(),
                retry -> request.setRetry(retry).build(), convert);
    }

    private <Q, R, T> CompletableFuture<T> call(
            ByteString key,
            boolean isWrite,
            MethodDescriptor<Q, R> method,
            Function<Kv.Retry, Q> request,
            Function<R, T> convert) {
        var attempts = new Attempts(cluster, name, key, isWrite, deadline);
        return deliver(attempts.run(method, request).thenApply(convert), attempts::end);
    }

    private static List<OperationResult> results(List<Kv.Result> results) {
        return results.stream().map(OperationResult::of).toList();
    }
}
