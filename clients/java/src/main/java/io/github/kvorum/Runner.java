package io.github.kvorum;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * Runs handlers on a second thread, so that their worker can continue without one that hangs. It keeps that thread from one job to the
 * next, because a handler may have connections that belong to it. Only the worker's thread uses a Runner.
 */
final class Runner {
    private final String name;
    private ExecutorService pool; // null without a thread
    private Thread thread; // of the pool

    Runner(String name) {
        this.name = name;
    }

    /**
     * Returns what an action throws. If the action still runs after the limit, it is interrupted and abandoned. That comes last, because
     * an interrupt does not stop the work behind a future.
     */
    Optional<Throwable> run(Kvorum.Action action, Duration limit) throws InterruptedException, TimeoutException {
        if (pool == null) pool = Executors.newSingleThreadExecutor(task -> thread = Tasks.daemon(name, task));
        try {
            return pool.submit(() -> Tasks.failureOf(action)).get(limit.toNanos(), TimeUnit.NANOSECONDS);
        } catch (ExecutionException e) {
            return Optional.of(e.getCause());
        } catch (TimeoutException e) {
            close();
            throw e;
        }
    }

    /** Ends the thread. */
    void close() {
        if (pool == null) return;
        pool.shutdownNow();
        pool = null;
        Tasks.awaitEnd(thread);
    }
}
