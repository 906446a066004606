package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.v1.Compare;
import dev.trilith.v1.TxnRequest;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;

/**
 * A transaction, built step by step: if all conditions hold, one list of operations is run, otherwise
 * another one. Unless the table allows any keys, all keys must be in one slot, so
 * give them a common {@code {tag}}.
 *
 * <p>If an operation fails or its own condition does not hold, nothing is applied, and
 * {@link TrilithException#operation} names it.
 */
public final class Txn {
    private final List<Compare> compares = new ArrayList<>();
    private final List<Operation> then = new ArrayList<>();
    private final List<Operation> otherwise = new ArrayList<>();

    /** Adds a condition. */
    public Txn when(String key, Condition condition) {
        return when(Arguments.utf8(key), condition);
    }

    /** Adds a condition. */
    public Txn when(byte[] key, Condition condition) {
        return when(ByteString.copyFrom(key), condition);
    }

    /** Adds the condition that a key has this value. */
    public Txn whenValue(String key, String value) {
        return whenValue(Arguments.utf8(key), Arguments.utf8(value));
    }

    /** Adds the condition that a key has this value. */
    public Txn whenValue(byte[] key, byte[] value) {
        return whenValue(ByteString.copyFrom(key), ByteString.copyFrom(value));
    }

    /** Adds the condition that a key has a lower version than this one. An absent key has the version 0. */
    public Txn whenVersionBelow(String key, long version) {
        return when(Compare.newBuilder().setKey(Arguments.utf8(key)).setVersionBelow(version));
    }

    /** Adds the condition that a key has a lower version than this one. An absent key has the version 0. */
    public Txn whenVersionBelow(byte[] key, long version) {
        return when(Compare.newBuilder().setKey(ByteString.copyFrom(key)).setVersionBelow(version));
    }

    /** Adds the condition that a JSON value matches a filter, such as {@code $.balance >= 10}. */
    public Txn whenMatches(String key, String filter) {
        return when(Compare.newBuilder().setKey(Arguments.utf8(key)).setMatches(filter));
    }

    /** Adds the condition that a JSON value matches a filter, such as {@code $.balance >= 10}. */
    public Txn whenMatches(byte[] key, String filter) {
        return when(Compare.newBuilder().setKey(ByteString.copyFrom(key)).setMatches(filter));
    }

    /** Adds the condition that a holder still has its lock. */
    public Txn when(Lock.Guard guard) {
        return when(guard.compare.toBuilder());
    }

    /** Adds operations to run if all conditions hold. */
    public Txn then(Operation... operations) {
        then.addAll(List.of(operations));
        return this;
    }

    /** Adds operations to run if a condition does not hold. */
    public Txn otherwise(Operation... operations) {
        otherwise.addAll(List.of(operations));
        return this;
    }

    boolean isWrite() {
        return Batch.isWrite(then) || Batch.isWrite(otherwise);
    }

    /** A key that determines the partition, or null if there is none. */
    ByteString key() {
        Stream<ByteString> compared = compares.stream().map(Compare::getKey);
        Stream<ByteString> used =
                Stream.concat(then.stream(), otherwise.stream()).map(operation -> operation.key);
        return Stream.concat(compared, used).findFirst().orElse(null);
    }

    TxnRequest.Builder request() {
        return TxnRequest.newBuilder()
                .setMaxReadBytes(Batch.MAX_READ_BYTES)
                .addAllCompares(compares)
                .addAllThen(then.stream().map(operation -> operation.message).toList())
                .addAllOtherwise(otherwise.stream().map(operation -> operation.message).toList());
    }

    private Txn when(ByteString key, Condition condition) {
        var compare = Compare.newBuilder().setKey(key);
        return when(condition.message.hasExists()
                ? compare.setExists(condition.message.getExists())
                : compare.setVersionEquals(condition.message.getVersion()));
    }

    private Txn whenValue(ByteString key, ByteString value) {
        return when(Compare.newBuilder().setKey(key).setValueEquals(value));
    }

    private Txn when(Compare.Builder compare) {
        compares.add(compare.build());
        return this;
    }
}
