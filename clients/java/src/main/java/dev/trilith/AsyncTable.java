package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.RetryPolicy.Effect;
import dev.trilith.v1.AdminGrpc;
import dev.trilith.v1.AlterTableRequest;
import dev.trilith.v1.CommandRequest;
import dev.trilith.v1.DeleteRequest;
import dev.trilith.v1.ExistsRequest;
import dev.trilith.v1.ExistsResponse;
import dev.trilith.v1.KVGrpc;
import dev.trilith.v1.ModifyRequest;
import dev.trilith.v1.ModifyResponse;
import dev.trilith.v1.PutRequest;
import dev.trilith.v1.QueryResponse;
import dev.trilith.v1.Sequence;
import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.LongFunction;

/**
 * The keys of a table, with calls that return futures. A future fails with a {@link TrilithException}.
 * Cancelling it ends the waiting, but a write may still be applied.
 */
public final class AsyncTable {
    final Cluster cluster;
    final String name;
    final Duration deadline;
    final Duration attemptTimeout;
    /** Completes the futures, and so runs the code of the application that depends on them. */
    private final Executor executor;

    AsyncTable(Cluster cluster, String name, Duration deadline, Executor executor) {
        this(cluster, name, deadline, cluster.options.attemptTimeout, executor);
    }

    private AsyncTable(
            Cluster cluster, String name, Duration deadline, Duration attemptTimeout, Executor executor) {
        this.cluster = cluster;
        this.name = name;
        this.deadline = deadline;
        this.attemptTimeout = attemptTimeout;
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

    /** Writes JSON text. See {@link Table#putJson(String, String, PutOption...)}. */
    public CompletableFuture<WriteResult> putJson(String key, String json, PutOption... options) {
        return put(Arguments.utf8(key), Arguments.utf8(json), PutOption.withJson(options));
    }

    /** Writes JSON text. See {@link Table#putJson(String, String, PutOption...)}. */
    public CompletableFuture<WriteResult> putJson(byte[] key, String json, PutOption... options) {
        return put(ByteString.copyFrom(key), Arguments.utf8(json), PutOption.withJson(options));
    }

    /** Deletes a key. See {@link Table#delete(String, Condition...)}. */
    public CompletableFuture<DeleteResult> delete(String key, Condition... conditions) {
        return delete(Arguments.utf8(key), conditions);
    }

    /** Deletes a key. See {@link Table#delete(String, Condition...)}. */
    public CompletableFuture<DeleteResult> delete(byte[] key, Condition... conditions) {
        return delete(ByteString.copyFrom(key), conditions);
    }

    /** Deletes all keys with a prefix. See {@link Table#deletePrefix(String)}. */
    public CompletableFuture<Long> deletePrefix(String prefix) {
        return deletePrefix(Arguments.utf8(prefix).toByteArray());
    }

    /** Deletes all keys with a prefix. See {@link Table#deletePrefix(String)}. */
    public CompletableFuture<Long> deletePrefix(byte[] prefix) {
        return PrefixDeletion.run(this, prefix);
    }

    /** Checks whether a key exists. */
    public CompletableFuture<Boolean> exists(String key) {
        return exists(Arguments.utf8(key));
    }

    /** Checks whether a key exists. */
    public CompletableFuture<Boolean> exists(byte[] key) {
        return exists(ByteString.copyFrom(key));
    }

    /** Adds to an integer. See {@link Table#add(String, long, PutOption...)}. */
    public CompletableFuture<AddResult> add(String key, long by, PutOption... options) {
        return add(Operation.add(key, by, options));
    }

    /** Adds to an integer. See {@link Table#add(String, long, PutOption...)}. */
    public CompletableFuture<AddResult> add(byte[] key, long by, PutOption... options) {
        return add(Operation.add(key, by, options));
    }

    /** Changes parts of a JSON value. See {@link Table#patch(String, Patch, Condition...)}. */
    public CompletableFuture<WriteResult> patch(String key, Patch patch, Condition... conditions) {
        return patch(Operation.patch(key, patch, conditions));
    }

    /** Changes parts of a JSON value. See {@link Table#patch(String, Patch, Condition...)}. */
    public CompletableFuture<WriteResult> patch(byte[] key, Patch patch, Condition... conditions) {
        return patch(Operation.patch(key, patch, conditions));
    }

    /** Runs many independent operations. See {@link Table#batch}. */
    public CompletableFuture<List<OperationResult>> batch(List<Operation> operations) {
        return new Batch(this, operations).run();
    }

    /** Runs all operations or none. See {@link Table#batchAtomic}. */
    public CompletableFuture<List<OperationResult>> batchAtomic(List<Operation> operations) {
        List<Operation> sent = List.copyOf(operations);
        List<dev.trilith.v1.Operation> messages = sent.stream().map(operation -> operation.message).toList();
        if (messages.stream().anyMatch(dev.trilith.v1.Operation::hasTxn)) {
            throw new TrilithException.InvalidArgument(
                    "an add with a TTL cannot be in an atomic batch: use a transaction");
        }
        return call(sent.isEmpty() ? null : sent.get(0).key, Effect.of(Batch.isWrite(sent)),
                KVGrpc.getBatchMethod(),
                sequence -> Batch.request(name, sent, true, sequence),
                response -> OperationResult.of(messages, response.getResultsList()));
    }

    /** Runs a transaction. See {@link Table#txn}. */
    public CompletableFuture<TxnResult> txn(Txn txn) {
        var request = txn.request().setTable(name);
        return call(txn.key(), Effect.of(txn.isWrite()), KVGrpc.getTxnMethod(),
                sequence -> sequence == null ? request.build() : request.setSequence(sequence).build(),
                response -> new TxnResult(response.getSucceeded(), OperationResult.of(
                        response.getSucceeded() ? request.getThenList() : request.getOtherwiseList(),
                        response.getResultsList())));
    }

    /** Runs a Redis command. See {@link Table#command}. */
    public CompletableFuture<Reply> command(String command, Object... arguments) {
        var request = CommandRequest.newBuilder().setTable(name).addArguments(Arguments.utf8(command));
        for (Object argument : arguments) {
            request.addArguments(Arguments.commandArgument(argument));
        }
        // The first key of most commands. After a wrong guess the node forwards the command.
        int position = command.regionMatches(true, 0, "eval", 0, 4) ? 3 : 1;
        ByteString key = position < request.getArgumentsCount() ? request.getArguments(position) : null;
        // The client does not know which commands write.
        return call(key, Effect.SEQUENCED, KVGrpc.getCommandMethod(),
                sequence -> request.setSequence(sequence).build(), Reply::of);
    }

    /** Reads items in key order, page by page. */
    public Pages scan(ScanOptions options) {
        return Pages.scan(this, options);
    }

    /** Reads one page of a scan. See {@link Table#scanPage}. */
    public CompletableFuture<Page> scanPage(ScanOptions options) {
        var request = options.request.clone().setTable(name).build();
        return call(null, Effect.READ_ONLY, KVGrpc.getScanMethod(),
                sequence -> request, response -> Page.of(response.getItemsList(), response.getCursor()));
    }

    /** Reads the items that an index selects, in index order and page by page. */
    public Pages query(String index, QueryOptions options) {
        return Pages.query(this, index, options);
    }

    /** Reads one page of a query. See {@link Table#queryPage}. */
    public CompletableFuture<Page> queryPage(String index, QueryOptions options) {
        var request = options.request.clone().setTable(name).setIndex(index).build();
        return call(null, Effect.READ_ONLY, KVGrpc.getQueryMethod(),
                sequence -> request, response -> Page.of(response.getItemsList(), response.getCursor()));
    }

    /** Counts the items that an index selects. See {@link Table#count}. */
    public CompletableFuture<Long> count(String index, QueryOptions options) {
        var request = options.request.clone().setTable(name).setIndex(index).setCount(true).build();
        if (request.getLimit() > 0 || !request.getCursor().isEmpty()) {
            throw new TrilithException.InvalidArgument("a count has no limit and no cursor");
        }
        return call(null, Effect.READ_ONLY, KVGrpc.getQueryMethod(),
                sequence -> request, QueryResponse::getCount);
    }

    /** Starts a watch. See {@link Table#watch}. */
    public CompletableFuture<Watch> watch(WatchOptions options) {
        return Watch.start(this, options);
    }

    /** Acquires a lock. See {@link Table#lock(String, LockOption...)}. */
    public CompletableFuture<Lock> lock(String key, LockOption... options) {
        return LockAcquisition.lock(
                this, LockOption.request(Arguments.utf8(key), LockOption.DEFAULT_VALUE, options));
    }

    /** Acquires a lock. See {@link Table#lock(String, LockOption...)}. */
    public CompletableFuture<Lock> lock(byte[] key, LockOption... options) {
        return LockAcquisition.lock(
                this, LockOption.request(ByteString.copyFrom(key), LockOption.DEFAULT_VALUE, options));
    }

    /** Tries to acquire a lock. See {@link Table#tryLock(String, Duration, LockOption...)}. */
    public CompletableFuture<Optional<Lock>> tryLock(String key, Duration wait, LockOption... options) {
        var request = LockOption.request(Arguments.utf8(key), LockOption.DEFAULT_VALUE, options);
        return LockAcquisition.tryLock(this, request, wait);
    }

    /** Tries to acquire a lock. See {@link Table#tryLock(String, Duration, LockOption...)}. */
    public CompletableFuture<Optional<Lock>> tryLock(byte[] key, Duration wait, LockOption... options) {
        var request = LockOption.request(ByteString.copyFrom(key), LockOption.DEFAULT_VALUE, options);
        return LockAcquisition.tryLock(this, request, wait);
    }

    /** The election whose leader holds the lock with this key. */
    public Election election(String key) {
        return new Election(this, Arguments.utf8(key));
    }

    /** The election whose leader holds the lock with this key. */
    public Election election(byte[] key) {
        return new Election(this, ByteString.copyFrom(key));
    }

    /** Creates an index. See {@link Table#createIndex}. */
    public CompletableFuture<Void> createIndex(String index, String path, IndexOptions options) {
        var settings = options.settings.clone().setName(index).setPath(path);
        return alter(Effect.IDEMPOTENT, AlterTableRequest.newBuilder().addAddIndexes(settings));
    }

    /** Deletes an index. The items stay. */
    public CompletableFuture<Void> deleteIndex(String index) {
        return alter(Effect.NOT_IDEMPOTENT, AlterTableRequest.newBuilder().addDropIndexes(index));
    }

    /** The same table for the client's own steps, which need no thread of the application. */
    AsyncTable direct() {
        return direct(deadline, attemptTimeout);
    }

    /** As {@link #direct()}, with other times. */
    AsyncTable direct(Duration deadline, Duration attemptTimeout) {
        return new AsyncTable(cluster, name, deadline, attemptTimeout, Runnable::run);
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

    CompletableFuture<WriteResult> put(PutRequest.Builder request) {
        return write(request.getKey(), KVGrpc.getPutMethod(),
                sequence -> request.setTable(name).setSequence(sequence).build(),
                WriteResult::of, WriteResult::notApplied);
    }

    <T> CompletableFuture<T> delete(DeleteRequest.Builder request, Function<DeleteResult, T> convert) {
        return write(request.getKey(), KVGrpc.getDeleteMethod(),
                sequence -> request.setTable(name).setSequence(sequence).build(),
                convert.compose(DeleteResult::of),
                version -> convert.apply(DeleteResult.notApplied(version)));
    }

    <T> CompletableFuture<T> modify(
            ModifyRequest.Builder request, Function<ModifyResponse, T> convert, LongFunction<T> notApplied) {
        return write(request.getKey(), KVGrpc.getModifyMethod(),
                sequence -> request.setTable(name).setSequence(sequence).build(), convert, notApplied);
    }

    /** A call for the leader of a key, or for any node if the key is null. */
    <Q, R, T> CompletableFuture<T> call(
            ByteString key,
            Effect effect,
            MethodDescriptor<Q, R> method,
            Function<Sequence, Q> request,
            Function<R, T> convert) {
        return call(key, effect, method, request, convert, error -> Optional.empty());
    }

    /** A call for which some errors are results. {@code recover} returns nothing for the others. */
    <Q, R, T> CompletableFuture<T> call(
            ByteString key,
            Effect effect,
            MethodDescriptor<Q, R> method,
            Function<Sequence, Q> request,
            Function<R, T> convert,
            Function<Throwable, Optional<T>> recover) {
        var attempts = new Attempts(this, key, effect, deadline);
        var result = attempts.run(method, request).thenApply(convert).exceptionally(error -> {
            Throwable cause = causeOf(error);
            return recover.apply(cause).orElseThrow(() -> new CompletionException(cause));
        });
        return deliver(result, attempts::end);
    }

    /** A write of one key. If its condition does not hold, {@code notApplied} gets the current version. */
    private <Q, R, T> CompletableFuture<T> write(
            ByteString key,
            MethodDescriptor<Q, R> method,
            Function<Sequence, Q> request,
            Function<R, T> convert,
            LongFunction<T> notApplied) {
        return call(key, Effect.SEQUENCED, method, request, convert,
                error -> error instanceof TrilithException.ConditionNotMet unmet
                        ? Optional.of(notApplied.apply(unmet.currentVersion))
                        : Optional.empty());
    }

    private CompletableFuture<Optional<Item>> get(ByteString key, GetOption... options) {
        var request = Operation.getRequest(key, options).setTable(name).build();
        return call(key, Effect.READ_ONLY, KVGrpc.getGetMethod(), sequence -> request, Item::of);
    }

    private CompletableFuture<WriteResult> put(ByteString key, ByteString value, PutOption... options) {
        return put(Operation.putRequest(key, value, options));
    }

    private CompletableFuture<DeleteResult> delete(ByteString key, Condition... conditions) {
        return delete(Operation.deleteRequest(key, conditions), Function.identity());
    }

    private CompletableFuture<Boolean> exists(ByteString key) {
        var request = ExistsRequest.newBuilder().setTable(name).setKey(key).build();
        return call(key, Effect.READ_ONLY, KVGrpc.getExistsMethod(),
                sequence -> request, ExistsResponse::getExists);
    }

    private CompletableFuture<AddResult> add(Operation add) {
        if (add.message.hasModify()) {
            return modify(add.message.getModify().toBuilder(), AddResult::of, AddResult::notApplied);
        }
        var request = add.message.getTxn().toBuilder().setTable(name);
        return call(add.key, Effect.SEQUENCED, KVGrpc.getTxnMethod(),
                sequence -> request.setSequence(sequence).build(),
                response -> AddResult.of(request, response));
    }

    private CompletableFuture<WriteResult> patch(Operation patch) {
        return modify(patch.message.getModify().toBuilder(), WriteResult::of, WriteResult::notApplied);
    }

    private CompletableFuture<Void> alter(Effect effect, AlterTableRequest.Builder request) {
        return call(null, effect, AdminGrpc.getAlterTableMethod(),
                sequence -> request.setName(name).build(), response -> null);
    }
}
