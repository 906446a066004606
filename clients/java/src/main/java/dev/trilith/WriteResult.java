package dev.trilith;

import dev.trilith.v1.ModifyResponse;
import dev.trilith.v1.PutResponse;

/**
 * The result of a put or a patch.
 *
 * @param applied the condition held, and the value was written
 * @param version the new version. If the condition did not hold: the current one (0: there is no such key)
 */
public record WriteResult(boolean applied, long version) {
    static WriteResult of(PutResponse response) {
        return new WriteResult(true, response.getVersion());
    }

    static WriteResult of(ModifyResponse response) {
        return new WriteResult(true, response.getVersion());
    }

    static WriteResult notApplied(long currentVersion) {
        return new WriteResult(false, currentVersion);
    }
}
