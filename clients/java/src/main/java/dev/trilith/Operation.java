package dev.trilith;

import com.google.protobuf.ByteString;
import dev.trilith.v1.Compare;
import dev.trilith.v1.ContentKind;
import dev.trilith.v1.DeleteRequest;
import dev.trilith.v1.ExistsRequest;
import dev.trilith.v1.GetRequest;
import dev.trilith.v1.ModifyRequest;
import dev.trilith.v1.PutRequest;
import dev.trilith.v1.TxnRequest;

/** An operation on one key, for batches and transactions. */
public final class Operation {
    final ByteString key;
    final dev.trilith.v1.Operation message;

    private Operation(ByteString key, dev.trilith.v1.Operation.Builder operation) {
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

    /** Writes JSON text, with the content type JSON. The node rejects invalid JSON. */
    public static Operation putJson(String key, String json, PutOption... options) {
        return put(Arguments.utf8(key), Arguments.utf8(json), PutOption.withJson(options));
    }

    /** Writes JSON text, with the content type JSON. The node rejects invalid JSON. */
    public static Operation putJson(byte[] key, String json, PutOption... options) {
        return put(ByteString.copyFrom(key), Arguments.utf8(json), PutOption.withJson(options));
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

    /** Adds to an integer. See {@link Table#add(String, long, PutOption...)}. */
    public static Operation add(String key, long by, PutOption... options) {
        return add(Arguments.utf8(key), by, options);
    }

    /** Adds to an integer. See {@link Table#add(String, long, PutOption...)}. */
    public static Operation add(byte[] key, long by, PutOption... options) {
        return add(ByteString.copyFrom(key), by, options);
    }

    /** Changes parts of a JSON value. */
    public static Operation patch(String key, Patch patch, Condition... conditions) {
        return patch(Arguments.utf8(key), patch, conditions);
    }

    /** Changes parts of a JSON value. */
    public static Operation patch(byte[] key, Patch patch, Condition... conditions) {
        return patch(ByteString.copyFrom(key), patch, conditions);
    }

    static GetRequest.Builder getRequest(ByteString key, GetOption... options) {
        var request = GetRequest.newBuilder().setKey(key);
        for (GetOption option : options) {
            option.apply(request);
        }
        return request;
    }

    static PutRequest.Builder putRequest(ByteString key, ByteString value, PutOption... options) {
        var request = PutRequest.newBuilder().setKey(key).setValue(value);
        Arguments.condition(options).ifPresent(request::setCondition);
        for (PutOption option : options) {
            option.apply(request);
        }
        return request;
    }

    static DeleteRequest.Builder deleteRequest(ByteString key, Condition... conditions) {
        var request = DeleteRequest.newBuilder().setKey(key);
        Arguments.condition(conditions).ifPresent(request::setCondition);
        return request;
    }

    boolean isWrite() {
        return !message.hasGet() && !message.hasExists();
    }

    private static Operation get(ByteString key, GetOption... options) {
        return new Operation(key, dev.trilith.v1.Operation.newBuilder().setGet(getRequest(key, options)));
    }

    private static Operation put(ByteString key, ByteString value, PutOption... options) {
        var request = putRequest(key, value, options);
        return new Operation(key, dev.trilith.v1.Operation.newBuilder().setPut(request));
    }

    private static Operation delete(ByteString key, Condition... conditions) {
        var request = deleteRequest(key, conditions);
        return new Operation(key, dev.trilith.v1.Operation.newBuilder().setDelete(request));
    }

    /** An addition with a TTL is a transaction, because the TTL applies only to a new counter. */
    private static Operation add(ByteString key, long by, PutOption... options) {
        var put = putRequest(key, ByteString.copyFromUtf8(Long.toString(by)), options);
        boolean hasContent = put.getContent() != ContentKind.CONTENT_KIND_BYTES;
        if (hasContent || (put.hasCondition() && put.getTtlMs() > 0)) {
            throw new TrilithException.InvalidArgument("the only option of an add is a TTL or a condition");
        }
        var modify = ModifyRequest.newBuilder().setKey(key).setAdd(by);
        Arguments.condition(options).ifPresent(modify::setCondition);
        var add = dev.trilith.v1.Operation.newBuilder().setModify(modify);
        if (put.getTtlMs() == 0) {
            return new Operation(key, add);
        }
        return new Operation(key, dev.trilith.v1.Operation.newBuilder().setTxn(TxnRequest.newBuilder()
                .addCompares(Compare.newBuilder().setKey(key).setExists(false))
                .addThen(dev.trilith.v1.Operation.newBuilder().setPut(put))
                .addOtherwise(add)));
    }

    private static Operation patch(ByteString key, Patch patch, Condition... conditions) {
        var request = ModifyRequest.newBuilder().setKey(key);
        patch.apply(request);
        Arguments.condition(conditions).ifPresent(request::setCondition);
        return new Operation(key, dev.trilith.v1.Operation.newBuilder().setModify(request));
    }

    private static Operation exists(ByteString key) {
        var request = ExistsRequest.newBuilder().setKey(key);
        return new Operation(key, dev.trilith.v1.Operation.newBuilder().setExists(request));
    }
}
