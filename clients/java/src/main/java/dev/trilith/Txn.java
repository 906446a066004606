package dev.trilith;

import com.google.protobuf.ByteString;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import trilith.v1.Kv;

/**
 * A transaction, built step by step: if all conditions hold, one list of operations is run, otherwise
 * another one. Unless the table allows any keys, all keys must be in one slot, so
 * give them a common {@code {tag}}.
 *
 * <p>If an operation fails or its own condition does not hold, nothing is applied, and
 * {@link TrilithException#operation} names it.
 */
public final class Txn {
    private final List<Kv.Compare> compares = new ArrayList<>();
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

    /** Adds the condition that a key has a lower version than this one. */
    public Txn whenVersionBelow(String key, long version) {
        return when(Kv.Compare.newBuilder().setKey(Arguments.utf8(key)).setVersionBelow(version));
    }

    /** Adds the condition that a key has a lower version than this one. */
    public Txn whenVersionBelow(byte[] key, long version) {
        return when(Kv.Compare.newBuilder().setKey(ByteString.copyFrom(key)).setVersionBelow(version));
    }

    /** Adds the condition that a JSON value matches a filter, such as {@code $.balance >= 10}. */
    public Txn whenMatches(String key, String filter) {
        return when(Kv.Compare.newBuilder().setKey(Arguments.utf8(key)).setMatches(filter));
    }

    /** Adds the condition that a JSON value matches a filter, such as {@code $.balance >= 10}. */
    public Txn whenMatches(byte[] key, String filter) {
        return when(Kv.Compare.newBuilder().setKey(ByteString.copyFrom(key)).setMatches(filter));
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
        Stream<ByteString> compared = compares.stream().map(Kv.Compare::getKey);
        Stream<ByteString> used =
                Stream.concat(then.stream(), otherwise.stream()).map(operation -> operation.key);
        return Stream.concat(compared, used).findFirst().orElse(null);
    }

    Kv.TxnRequest.Builder request() {
        return Kv.TxnRequest.newBuilder()
                .addAllCompares(compares)
                .addAllThen(then.stream().map(operation -> operation.message).toList())
                .addAllOtherwise(otherwise.stream().map(operation -> operation.message).toList());
    }

    private Txn when(ByteString key, Condition condition) {
        var compare = Kv.Compare.newBuilder().setKey(key);
        switch (condition.message.getIsCase()) {
            case ABSENT -> compare.setAbsent(true);
            case EXISTS -> compare.setExists(true);
            default -> compare.setVersionEquals(condition.message.getVersion());
        }
        return when(compare);
    }

    private Txn whenValue(ByteString key, ByteString value) {
        return when(Kv.Compare.newBuilder().setKey(key).setValueEquals(value));
    }

    private Txn when(Kv.Compare.Builder compare) {
        compares.add(compare.build());
        return this;
    }
}
