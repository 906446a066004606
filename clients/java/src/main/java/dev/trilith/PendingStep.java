package dev.trilith;

import java.util.concurrent.CompletableFuture;

/** The current step of a task that consists of one future after another, so that the task can be stopped. */
final class PendingStep {
    private volatile CompletableFuture<?> current;
    private volatile boolean isStopped;

    /** Makes a future the current step, and returns it. It is cancelled if the task was stopped. */
    <T> CompletableFuture<T> set(CompletableFuture<T> step) {
        current = step;
        if (isStopped) {
            step.cancel(false);
        }
        return step;
    }

    /** Cancels the current step and all later ones. */
    void stop() {
        isStopped = true;
        CompletableFuture<?> step = current;
        if (step != null) {
            step.cancel(false);
        }
    }

    boolean isStopped() {
        return isStopped;
    }
}
