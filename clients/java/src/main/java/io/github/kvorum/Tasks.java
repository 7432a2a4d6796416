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
    private static final long END_MILLIS = 1000; // an interrupted thread of the client needs far less

    final Event closing = new Event();
    volatile boolean isStopping; // close has begun. While jobs finish, closing is not set yet
    volatile Runnable finishJobs = () -> {}; // the first part of close
    private final List<Thread> awaited = new CopyOnWriteArrayList<>();
    private final List<Thread> interrupted = new CopyOnWriteArrayList<>(); // by close

    /** Thrown by a step to end its task, without the last step. */
    static final class Abandoned extends Exception {
        private static final long serialVersionUID = 1;
    }

    /** Thrown by a step to end its task with the last step. */
    static final class Finished extends Exception {
        private static final long serialVersionUID = 1;
    }

    void checkOpen() {
        if (closing.isSet()) throw new ClosedException();
    }

    /** Runs a step at most once in each interval until close, which interrupts it. */
    synchronized void repeat(String name, Duration interval, Kvorum.Action step) {
        checkOpen();
        var thread = daemon(name, () -> run(name, interval, step));
        thread.start();
        interrupted.removeIf(other -> !other.isAlive());
        interrupted.add(thread);
    }

    /** Runs a step at most once in each interval until close, and then the last one, so that no step can undo it. */
    synchronized void repeat(String name, Duration interval, Kvorum.Action step, Kvorum.Action last) {
        checkOpen();
        var thread = daemon(name, () -> {
            if (run(name, interval, step)) failureOf(last).ifPresent(failure -> logFailure(name, failure));
        });
        thread.start();
        awaited.removeIf(other -> !other.isAlive());
        awaited.add(thread);
    }

    /** The wait is limited because a callback may be in System.exit, which waits for the shutdown hook that closes the client. */
    void close() throws InterruptedException {
        isStopping = true;
        finishJobs.run();
        synchronized (this) { // no task starts later
            closing.set();
        }
        interrupted.forEach(Thread::interrupt);
        interrupted.forEach(Tasks::awaitEnd);
        long began = System.nanoTime();
        for (var thread : awaited) {
            if (thread == Thread.currentThread()) continue; // a callback may close the client
            TimeUnit.NANOSECONDS.timedJoin(thread, Timing.CLOSE.minus(Timing.since(began)).toNanos());
            if (thread.isAlive()) warn("closing without waiting any longer for " + thread.getName());
        }
        NormalEnd.remove(this);
    }

    /** Returns false if the task was abandoned. */
    private boolean run(String name, Duration interval, Kvorum.Action step) {
        Optional<String> logged = Optional.empty(); // an outage repeats the same failure
        while (!closing.isSet()) {
            long began = System.nanoTime();
            var failure = failureOf(step);
            if (failure.orElse(null) instanceof Abandoned) return false;
            if (failure.orElse(null) instanceof Finished) break;
            var text = failure.map(Tasks::describe);
            if (failure.isPresent() && !text.equals(logged) && !closing.isSet()) logFailure(name, failure.get());
            logged = text;
            var pause = (failure.isPresent() ? AFTER_FAILURE : interval).minus(Timing.since(began));
            failureOf(() -> closing.await(pause));
        }
        return true;
    }

    /**
     * Runs an action on a task's thread, and returns what it throws. Neither an Error nor an interrupt may end that thread,
     * because the process would keep running without it.
     */
    static Optional<Throwable> failureOf(Kvorum.Action action) {
        try {
            action.run();
            return Optional.empty();
        } catch (Throwable e) {
            return Optional.of(e);
        } finally {
            Thread.interrupted();
        }
    }

    /** Returns the type and text of a failure, as a parameter for a report. */
    static String describe(Throwable failure) {
        return "%.200s".formatted(failure);
    }

    /** Logs the failure of a request. An outage is a warning. A rejection is an error, because it lasts until someone acts. */
    static void logFailure(String subject, Throwable failure) {
        LOG.log(failure instanceof RejectedException ? Level.ERROR : Level.WARNING, subject + ": " + failure);
    }

    /** Logs the failure of a callback, with its stack trace if it has one. */
    static void warn(String subject, Throwable failure) {
        warnWithTrace(subject + ": " + describe(failure), failure);
    }

    /** failure may be null. */
    static void warnWithTrace(String message, Throwable failure) {
        LOG.log(Level.WARNING, message, failure != null && failure.getStackTrace().length > 0 ? failure : null);
    }

    static void warn(String message) {
        LOG.log(Level.WARNING, message);
    }

    /** Waits for a thread that is about to end. It also works on an interrupted thread. */
    static void awaitEnd(Thread thread) {
        boolean wasInterrupted = Thread.interrupted();
        try {
            thread.join(END_MILLIS);
        } catch (InterruptedException e) {
            wasInterrupted = true;
        }
        if (wasInterrupted) Thread.currentThread().interrupt();
    }

    static Thread daemon(String name, Runnable task) {
        var thread = new Thread(task, "kvorum: " + name);
        thread.setDaemon(true);
        return thread;
    }
}
