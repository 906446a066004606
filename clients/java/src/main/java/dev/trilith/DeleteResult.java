package dev.trilith;

import dev.trilith.v1.DeleteResponse;

/**
 * The result of a delete.
 *
 * @param deleted the key existed, the condition held, and the key was deleted
 * @param version if the condition did not hold: the current version (0: there is no such key)
 */
public record DeleteResult(boolean deleted, long version) {
    static DeleteResult of(DeleteResponse response) {
        return new DeleteResult(response.getDeleted(), 0);
    }

    static DeleteResult notApplied(long currentVersion) {
        return new DeleteResult(false, currentVersion);
    }
}
