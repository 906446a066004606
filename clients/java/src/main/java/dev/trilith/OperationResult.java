package dev.trilith;

import java.util.List;
import java.util.Optional;
import java.util.stream.IntStream;
import trilith.v1.Kv;
import trilith.v1.Kv.Result.ResultCase;

/** The result of one operation of a batch or a transaction. If it failed, the methods throw its error. */
public final class OperationResult {
    private final Kv.Operation operation;
    private final Kv.Result result;
    private final TrilithException error;

    private OperationResult(Kv.Operation operation, Kv.Result result, TrilithException error) {
        this.operation = operation;
        this.result = result;
        this.error = error;
    }

    static OperationResult of(Kv.Operation operation, Kv.Result result) {
        return result.hasFailure()
                ? failed(TrilithException.of(result.getFailure()))
                : new OperationResult(operation, result, null);
    }

    /** The results of operations that were run atomically. After a rollback there may be fewer. */
    static List<OperationResult> of(List<Kv.Operation> operations, List<Kv.Result> results) {
        return IntStream.range(0, results.size())
                .mapToObj(index -> of(operations.get(index), results.get(index)))
                .toList();
    }

    static OperationResult failed(TrilithException error) {
        return new OperationResult(Kv.Operation.getDefaultInstance(), Kv.Result.getDefaultInstance(), error);
    }

    /** The error, if the operation failed. */
    public Optional<TrilithException> error() {
        return Optional.ofNullable(error);
    }

    /** The item of a get, if it exists. */
    public Optional<Item> item() {
        return Item.of(expect(ResultCase.GET).getGet());
    }

    /** The result of a put. */
    public WriteResult put() {
        return WriteResult.of(expect(ResultCase.PUT).getPut());
    }

    /** The result of a delete. */
    public DeleteResult delete() {
        return DeleteResult.of(expect(ResultCase.DELETE).getDelete());
    }

    /** Whether the key of an exists operation exists. */
    public boolean exists() {
        return expect(ResultCase.EXISTS).getExists().getExists();
    }

    /** The result of an add. */
    public AddResult add() {
        return operation.hasTxn()
                ? AddResult.of(operation.getTxn(), expect(ResultCase.TXN).getTxn())
                : AddResult.of(expect(ResultCase.MODIFY).getModify());
    }

    /** The result of a patch. */
    public WriteResult patch() {
        return WriteResult.of(expect(ResultCase.MODIFY).getModify());
    }

    private Kv.Result expect(ResultCase expected) {
        if (error != null) {
            throw error;
        }
        if (result.getResultCase() != expected) {
            throw new IllegalStateException("this is the result of another call: " + result.getResultCase());
        }
        return result;
    }
}
