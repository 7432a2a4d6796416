package io.github.kvorum;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;

/** The client's background work. Each task has its own thread, so the application's thread pools cannot delay it. */
final class Tasks {
    private static final System.Logger LOG = System.getLogger(Tasks.class.getPackageName());
    private static final Duration AFTER_FAILURE = Duration.ofSeconds(1);

    final Event closing = new Event();
    private final List<Thread> awaited = new CopyOnWriteArrayList<>();

    void checkOpen() {
        if (closing.isSet()) throw new ClosedException();
    }

    /** Runs a step at most once in each interval until close, which does not wait for it. */
    void repeat(String name, Duration interval, Kvorum.Action step) {
        checkOpen();
        daemon(name, () -> run(name, interval, step)).start();
    }

    /** Runs a step at most once in each interval until close, and then the last one, so that no step can undo it. */
    void repeat(String name, Duration interval, Kvorum.Action step, Kvorum.Action last) {
        checkOpen();
        var thread = daemon(name, () -> {
            run(name, interval, step);
            failureOf(last).ifPresent(failure -> warn(name + ": " + failure));
        });
        thread.start();
        awaited.add(thread);
    }

    /** The wait is limited because a callback may be in System.exit, which waits for the shutdown hook that closes the client. */
    void close() throws InterruptedException {
        closing.set();
        long began = System.nanoTime();
        for (var thread : awaited) {
            if (thread == Thread.currentThread()) continue; // a callback may close the client
            TimeUnit.NANOSECONDS.timedJoin(thread, Timing.CLOSE.minus(Timing.since(began)).toNanos());
            if (thread.isAlive()) warn("closing without waiting any longer for " + thread.getName());
        }
    }

    private void run(String name, Duration interval, Kvorum.Action step) {
        Optional<String> logged = Optional.empty(); // an outage repeats the same failure
        while (!closing.isSet()) {
            long began = System.nanoTime();
            var failure = failureOf(step);
            if (failure.isPresent() && !failure.equals(logged)) warn(name + ": " + failure.get());
            logged = failure;
            var pause = (failure.isPresent() ? AFTER_FAILURE : interval).minus(Timing.since(began));
            failureOf(() -> closing.await(pause));
        }
    }

    /**
     * Runs an action on a task's thread, and returns the type and text of what it throws, as a parameter for a report. Neither an
     * Error nor an interrupt may end that thread, because the process would keep running without it.
     */
    static Optional<String> failureOf(Kvorum.Action action) {
        try {
            action.run();
            return Optional.empty();
        } catch (Throwable e) {
            LOG.log(Level.DEBUG, "a background task has caught an exception", e);
            return Optional.of("%.200s".formatted(e));
        } finally {
            Thread.interrupted();
        }
    }

    static void warn(String message) {
        LOG.log(Level.WARNING, message);
    }

    static Thread daemon(String name, Runnable task) {
        var thread = new Thread(task, "kvorum: " + name);
        thread.setDaemon(true);
        return thread;
    }
}
