package dev.trilith;

import java.util.List;
import java.util.concurrent.CompletableFuture;

/** Deletes the keys with a prefix: a scan, and a batch for each of its pages. */
final class PrefixDeletion {
    private final AsyncTable direct;
    private final Pages pages;
    private final PendingStep step = new PendingStep();
    private final CompletableFuture<Long> result = new CompletableFuture<>();
    private long deleted;

    private PrefixDeletion(AsyncTable direct, byte[] prefix) {
        this.direct = direct;
        pages = direct.scan(new ScanOptions().prefix(prefix).keysOnly());
    }

    static CompletableFuture<Long> run(AsyncTable table, byte[] prefix) {
        if (prefix.length == 0) {
            throw new TrilithException.InvalidArgument("the prefix must not be empty");
        }
        var deletion = new PrefixDeletion(table.direct(), prefix);
        deletion.deleteNextPage();
        return table.deliver(deletion.result, isCancelled -> {
            deletion.step.stop();
            deletion.pages.close();
        });
    }

    private void deleteNextPage() {
        step.set(pages.next()).thenCompose(this::delete).whenComplete((results, error) -> {
            if (error != null) {
                result.completeExceptionally(error);
            } else if (results == 0) {
                result.complete(deleted);
            } else {
                deleteNextPage();
            }
        });
    }

    /** The result is the number of operations. */
    private CompletableFuture<Integer> delete(List<Item> items) {
        List<Operation> deletes = items.stream().map(item -> Operation.delete(item.key())).toList();
        return step.set(direct.batch(deletes)).thenApply(results -> {
            // The result of a failed operation throws its error.
            deleted += results.stream().filter(each -> each.delete().deleted()).count();
            return deletes.size();
        });
    }
}
