package dev.trilith;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.stream.Stream;

/**
 * The keys of a table, with calls that block until there is a result, but never longer than their
 * deadline. A call fails with a {@link TrilithException}.
 *
 * <p>If the thread is interrupted, a read fails with a {@link CancellationException}. A write fails with
 * {@link TrilithException.OutcomeUnknown}, because it may still be applied.
 */
public class Table {
    final AsyncTable blocking;

    Table(Cluster cluster, String name, Duration deadline) {
        // The results only wake up the threads that wait for them.
        blocking = new AsyncTable(cluster, name, deadline, Runnable::run);
    }

    /** The same table, with calls that return futures. */
    public AsyncTable async() {
        var executor = new CompletableFuture<Void>().defaultExecutor();
        return new AsyncTable(blocking.cluster, blocking.name, blocking.deadline, executor);
    }

    /** The same table with another deadline for each call. */
    public Table withDeadline(Duration deadline) {
        return new Table(blocking.cluster, blocking.name, deadline);
    }

    /** Reads an item. Unless the read is stale, it sees every write that was acknowledged before. */
    public Optional<Item> get(String key, GetOption... options) {
        return read(blocking.get(key, options));
    }

    /** Reads an item. Unless the read is stale, it sees every write that was acknowledged before. */
    public Optional<Item> get(byte[] key, GetOption... options) {
        return read(blocking.get(key, options));
    }

    /** Writes a key. The result says whether the condition held, if there was one. */
    public WriteResult put(String key, String value, PutOption... options) {
        return write(blocking.put(key, value, options));
    }

    /** Writes a key. The result says whether the condition held, if there was one. */
    public WriteResult put(String key, byte[] value, PutOption... options) {
        return write(blocking.put(key, value, options));
    }

    /** Writes a key. The result says whether the condition held, if there was one. */
    public WriteResult put(byte[] key, byte[] value, PutOption... options) {
        return write(blocking.put(key, value, options));
    }

    /**
     * Writes JSON text, with the content type JSON. {@link Item#json} returns it again.
     * The node rejects invalid JSON.
     */
    public WriteResult putJson(String key, String json, PutOption... options) {
        return write(blocking.putJson(key, json, options));
    }

    /**
     * Writes JSON text, with the content type JSON. {@link Item#json} returns it again.
     * The node rejects invalid JSON.
     */
    public WriteResult putJson(byte[] key, String json, PutOption... options) {
        return write(blocking.putJson(key, json, options));
    }

    /** Deletes a key. The result says whether it existed, and whether the condition held. */
    public DeleteResult delete(String key, Condition... conditions) {
        return write(blocking.delete(key, conditions));
    }

    /** Deletes a key. The result says whether it existed, and whether the condition held. */
    public DeleteResult delete(byte[] key, Condition... conditions) {
        return write(blocking.delete(key, conditions));
    }

    /**
     * Deletes all keys with a prefix, and returns their number. This is not atomic: it deletes page by page,
     * and the first error ends it. The deadline applies to each page.
     */
    public long deletePrefix(String prefix) {
        return write(blocking.deletePrefix(prefix));
    }

    /** See {@link #deletePrefix(String)}. */
    public long deletePrefix(byte[] prefix) {
        return write(blocking.deletePrefix(prefix));
    }

    /** Checks whether a key exists. */
    public boolean exists(String key) {
        return read(blocking.exists(key));
    }

    /** Checks whether a key exists. */
    public boolean exists(byte[] key) {
        return read(blocking.exists(key));
    }

    /**
     * Adds to an integer that is stored as text, atomically. A missing item counts as 0.
     *
     * <p>The option is a {@link Condition} or a {@link PutOption#ttl}. The TTL applies only if this addition
     * creates the counter. An addition with a TTL cannot be in an atomic batch.
     */
    public AddResult add(String key, long by, PutOption... options) {
        return write(blocking.add(key, by, options));
    }

    /** See {@link #add(String, long, PutOption...)}. */
    public AddResult add(byte[] key, long by, PutOption... options) {
        return write(blocking.add(key, by, options));
    }

    /** Changes parts of a JSON value, atomically. */
    public WriteResult patch(String key, Patch patch, Condition... conditions) {
        return write(blocking.patch(key, patch, conditions));
    }

    /** Changes parts of a JSON value, atomically. */
    public WriteResult patch(byte[] key, Patch patch, Condition... conditions) {
        return write(blocking.patch(key, patch, conditions));
    }

    /**
     * Runs many independent operations. The list may have any length. Each operation has its own result
     * or error, and operations on the same key keep their order.
     */
    public List<OperationResult> batch(List<Operation> operations) {
        return await(blocking.batch(operations), Batch.isWrite(operations));
    }

    /**
     * Runs all operations or none. All keys must be in one slot, unless the table allows any keys. If an
     * operation fails or its condition does not hold, {@link TrilithException#operation} names it.
     */
    public List<OperationResult> batchAtomic(List<Operation> operations) {
        return await(blocking.batchAtomic(operations), Batch.isWrite(operations));
    }

    /** Checks conditions, then runs one of two lists of operations, atomically. */
    public TxnResult txn(Txn txn) {
        return await(blocking.txn(txn), txn.isWrite());
    }

    /**
     * Runs a Redis command on keys, or a script, atomically. Like every write it is applied once. An argument
     * is a {@code String}, a {@code byte[]} or a {@code Number}. An error of the command is a
     * {@link TrilithException.Command}.
     */
    public Reply command(String command, Object... arguments) {
        return write(blocking.command(command, arguments));
    }

    /**
     * Reads items of the whole table in key order. Pages are read on demand, and the deadline applies to
     * each of them. Close the stream if you do not read it to the end.
     */
    public Stream<Item> scan(ScanOptions options) {
        return items(blocking.scan(options));
    }

    /** Reads one page of a scan, and the cursor of the next one. The limit is the page's maximum size. */
    public Page scanPage(ScanOptions options) {
        return read(blocking.scanPage(options));
    }

    /** Reads the items that an index selects, in index order. Otherwise as {@link #scan}. */
    public Stream<Item> query(String index, QueryOptions options) {
        return items(blocking.query(index, options));
    }

    /** Reads one page of a query. Otherwise as {@link #scanPage}. */
    public Page queryPage(String index, QueryOptions options) {
        return read(blocking.queryPage(index, options));
    }

    /** Counts the items that an index selects. The options must have no limit and no cursor. */
    public long count(String index, QueryOptions options) {
        return read(blocking.count(index, options));
    }

    /** Starts a watch. It returns every change that is made after this method returns. */
    public Watch watch(WatchOptions options) {
        return read(async().watch(options));
    }

    /**
     * Acquires the lock with this key. Waits while another client holds it, and during outages. The deadline
     * applies to each request. An interrupt ends the wait with a {@link CancellationException}.
     */
    public Lock lock(String key, LockOption... options) {
        return read(async().lock(key, options));
    }

    /** See {@link #lock(String, LockOption...)}. */
    public Lock lock(byte[] key, LockOption... options) {
        return read(async().lock(key, options));
    }

    /**
     * As {@link #lock(String, LockOption...)}, but the result is empty if another client still holds the lock
     * after this time. With {@link Duration#ZERO} it does not wait.
     */
    public Optional<Lock> tryLock(String key, Duration wait, LockOption... options) {
        return read(async().tryLock(key, wait, options));
    }

    /** See {@link #tryLock(String, Duration, LockOption...)}. */
    public Optional<Lock> tryLock(byte[] key, Duration wait, LockOption... options) {
        return read(async().tryLock(key, wait, options));
    }

    /** The election whose leader holds the lock with this key. */
    public Election election(String key) {
        return async().election(key);
    }

    /** The election whose leader holds the lock with this key. */
    public Election election(byte[] key) {
        return async().election(key);
    }

    /**
     * Creates an index of the JSON values at a path, such as {@code $.address.city}. It is built in the
     * background. Until then, queries fail with {@link TrilithException.FailedPrecondition}.
     */
    public void createIndex(String index, String path, IndexOptions options) {
        write(blocking.createIndex(index, path, options));
    }

    /** Deletes an index. The items stay. */
    public void deleteIndex(String index) {
        write(blocking.deleteIndex(index));
    }

    static <T> T read(CompletableFuture<T> future) {
        return await(future, false);
    }

    static <T> T write(CompletableFuture<T> future) {
        return await(future, true);
    }

    private static <T> T await(CompletableFuture<T> future, boolean isWrite) {
        try {
            return future.get();
        } catch (InterruptedException e) {
            future.cancel(true);
            Thread.currentThread().interrupt();
            if (!future.isCompletedExceptionally()) {
                // The result came first. It may be a lock, which only the caller can release.
                return future.join();
            }
            String why = "the thread was interrupted";
            throw isWrite ? new TrilithException.OutcomeUnknown(why) : new CancellationException(why);
        } catch (ExecutionException e) {
            if (e.getCause() instanceof RuntimeException cause) {
                // The caller is of interest, not the thread that received the response.
                cause.fillInStackTrace();
                throw cause;
            }
            throw new IllegalStateException(e.getCause());
        }
    }

    private static Stream<Item> items(Pages pages) {
        return Stream.iterate(read(pages.next()), page -> !page.isEmpty(), page -> read(pages.next()))
                .flatMap(List::stream)
                .onClose(pages::close);
    }
}
