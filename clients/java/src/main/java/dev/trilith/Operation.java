package dev.trilith;

import com.google.protobuf.ByteString;
import trilith.v1.Kv;

/** An operation on one key, for batches and transactions. */
public final class Operation {
    final ByteString key;
    final Kv.Operation message;

    private Operation(ByteString key, Kv.Operation.Builder operation) {
        this.key = key;
        this.message = operation.build();
    }

    /** Reads a key. */
    public static Operation get(String key, GetOption... options) {
        return get(Arguments.utf8(key), options);
    }

    /** Reads a key. */
    public static Operation get(byte[] key, GetOption... options) {
        return get(ByteString.copyFrom(key), options);
    }

    /** Writes a key. */
    public static Operation put(String key, String value, PutOption... options) {
        return put(Arguments.utf8(key), Arguments.utf8(value), options);
    }

    /** Writes a key. */
    public static Operation put(String key, byte[] value, PutOption... options) {
        return put(Arguments.utf8(key), ByteString.copyFrom(value), options);
    }

    /** Writes a key. */
    public static Operation put(byte[] key, byte[] value, PutOption... options) {
        return put(ByteString.copyFrom(key), ByteString.copyFrom(value), options);
    }

    /** Deletes a key. */
    public static Operation delete(String key, Condition... conditions) {
        return delete(Arguments.utf8(key), conditions);
    }

    /** Deletes a key. */
    public static Operation delete(byte[] key, Condition... conditions) {
        return delete(ByteString.copyFrom(key), conditions);
    }

    /** Checks whether a key exists. */
    public static Operation exists(String key) {
        return exists(Arguments.utf8(key));
    }

    /** Checks whether a key exists. */
    public static Operation exists(byte[] key) {
        return exists(ByteString.copyFrom(key));
    }

    static Kv.GetRequest.Builder getRequest(ByteString key, GetOption... options) {
        var request = Kv.GetRequest.newBuilder().setKey(key);
        for (GetOption option : options) {
            option.apply(request);
        }
        return request;
    }

    static Kv.PutRequest.Builder putRequest(ByteString key, ByteString value, PutOption... options) {
        var request = Kv.PutRequest.newBuilder().setKey(key).setValue(value);
        Arguments.condition(options).ifPresent(request::setCondition);
        for (PutOption option : options) {
            option.apply(request);
        }
        return request;
    }

    static Kv.DeleteRequest.Builder deleteRequest(ByteString key, Condition... conditions) {
        var request = Kv.DeleteRequest.newBuilder().setKey(key);
        Arguments.condition(conditions).ifPresent(request::setCondition);
        return request;
    }

    boolean isWrite() {
        return message.hasPut() || message.hasDelete();
    }

    private static Operation get(ByteString key, GetOption... options) {
        return new Operation(key, Kv.Operation.newBuilder().setGet(getRequest(key, options)));
    }

    private static Operation put(ByteString key, ByteString value, PutOption... options) {
        return new Operation(key, Kv.Operation.newBuilder().setPut(putRequest(key, value, options)));
    }

    private static Operation delete(ByteString key, Condition... conditions) {
        return new Operation(key, Kv.Operation.newBuilder().setDelete(deleteRequest(key, conditions)));
    }

    private static Operation exists(ByteString key) {
        var request = Kv.ExistsRequest.newBuilder().setKey(key);
        return new Operation(key, Kv.Operation.newBuilder().setExists(request));
    }
}
