package dev.trilith;

import trilith.v1.Kv;

/**
 * The result of an addition.
 *
 * @param applied the condition held, and the number was changed
 * @param number the new number, if the addition was applied
 * @param version the new version. If the condition did not hold: the current one (0: there is no such key)
 */
public record AddResult(boolean applied, long number, long version) {
    static AddResult of(Kv.ModifyResponse response) {
        return new AddResult(response.getApplied(), response.getNumber(), response.getVersion());
    }

    /** The result of an addition with a TTL, which is a transaction. */
    static AddResult of(Kv.TxnRequestOrBuilder request, Kv.TxnResponse response) {
        Kv.Result result = response.getResults(0);
        long by = request.getOtherwise(0).getModify().getAdd();
        return result.hasPut()
                ? new AddResult(true, by, result.getPut().getVersion())
                : of(result.getModify());
    }
}
