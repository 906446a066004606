package dev.trilith;

import dev.trilith.v1.ModifyResponse;
import dev.trilith.v1.Result;
import dev.trilith.v1.TxnRequestOrBuilder;
import dev.trilith.v1.TxnResponse;

/**
 * The result of an addition.
 *
 * @param applied the condition held, and the number was changed
 * @param number the new number, if the addition was applied
 * @param version the new version. If the condition did not hold: the current one (0: there is no such key)
 */
public record AddResult(boolean applied, long number, long version) {
    static AddResult of(ModifyResponse response) {
        return new AddResult(true, response.getNumber(), response.getVersion());
    }

    static AddResult notApplied(long currentVersion) {
        return new AddResult(false, 0, currentVersion);
    }

    /** The result of an addition with a TTL, which is a transaction. */
    static AddResult of(TxnRequestOrBuilder request, TxnResponse response) {
        Result result = response.getResults(0);
        long by = request.getOtherwise(0).getModify().getAdd();
        return result.hasPut()
                ? new AddResult(true, by, result.getPut().getVersion())
                : of(result.getModify());
    }
}
