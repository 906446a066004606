package dev.trilith;

import dev.trilith.v1.Result;
import dev.trilith.v1.Result.ResultCase;
import java.util.List;
import java.util.Optional;
import java.util.stream.IntStream;

/** The result of one operation of a batch or a transaction. If it failed, the methods throw its error. */
public final class OperationResult {
    private final dev.trilith.v1.Operation operation;
    private final Result result;
    private final TrilithException error;

    private OperationResult(dev.trilith.v1.Operation operation, Result result, TrilithException error) {
        this.operation = operation;
        this.result = result;
        this.error = error;
    }

    static OperationResult of(dev.trilith.v1.Operation operation, Result result) {
        return isError(result)
                ? failed(TrilithException.of(result.getFailure()))
                : new OperationResult(operation, result, null);
    }

    /** The results of operations that were run atomically. */
    static List<OperationResult> of(List<dev.trilith.v1.Operation> operations, List<Result> results) {
        return IntStream.range(0, results.size())
                .mapToObj(index -> of(operations.get(index), results.get(index)))
                .toList();
    }

    static OperationResult failed(TrilithException error) {
        return new OperationResult(
                dev.trilith.v1.Operation.getDefaultInstance(), Result.getDefaultInstance(), error);
    }

    /** A condition that does not hold is a failure for nodes, but a result for the application. */
    static boolean isError(Result result) {
        return result.hasFailure() && Reason.of(result.getFailure()) != Reason.CONDITION_NOT_MET;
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
        return result.hasFailure() && operation.hasPut()
                ? WriteResult.notApplied(currentVersion())
                : WriteResult.of(expect(ResultCase.PUT).getPut());
    }

    /** The result of a delete. */
    public DeleteResult delete() {
        return result.hasFailure() && operation.hasDelete()
                ? DeleteResult.notApplied(currentVersion())
                : DeleteResult.of(expect(ResultCase.DELETE).getDelete());
    }

    /** Whether the key of an exists operation exists. */
    public boolean exists() {
        return expect(ResultCase.EXISTS).getExists().getExists();
    }

    /** The result of an add. */
    public AddResult add() {
        if (operation.hasTxn()) {
            return AddResult.of(operation.getTxn(), expect(ResultCase.TXN).getTxn());
        }
        return result.hasFailure() && operation.hasModify()
                ? AddResult.notApplied(currentVersion())
                : AddResult.of(expect(ResultCase.MODIFY).getModify());
    }

    /** The result of a patch. */
    public WriteResult patch() {
        return result.hasFailure() && operation.hasModify()
                ? WriteResult.notApplied(currentVersion())
                : WriteResult.of(expect(ResultCase.MODIFY).getModify());
    }

    private long currentVersion() {
        return result.getFailure().getDetail().getConditionNotMet().getCurrentVersion();
    }

    private Result expect(ResultCase expected) {
        if (error != null) {
            throw error;
        }
        if (result.getResultCase() != expected) {
            throw new IllegalStateException("this is the result of another call: " + result.getResultCase());
        }
        return result;
    }
}
