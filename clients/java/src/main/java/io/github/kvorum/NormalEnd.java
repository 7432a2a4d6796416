package io.github.kvorum;

import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Ends the background work of clients that are still open when the program ends normally. A rollout would otherwise see a crash.
 *
 * <p>A shutdown hook does not receive the exit status. It is known to be 0 only if the last thread has ended, and the main thread has
 * thrown no exception. So the hook does nothing after {@link System#exit} or a signal.
 */
final class NormalEnd {
    private static final Set<Tasks> OPEN = ConcurrentHashMap.newKeySet();
    private static boolean isObserving; // guarded by the class
    private static volatile boolean hasFailed;

    private NormalEnd() {}

    static synchronized void add(Tasks tasks) {
        OPEN.add(tasks);
        if (isObserving) return;
        isObserving = true;
        var threads = Thread.getAllStackTraces().keySet().stream();
        var main = threads.filter(thread -> thread.getName().equals("main")).findAny().orElse(Thread.currentThread());
        var handler = main.getUncaughtExceptionHandler(); // null if the thread has just ended
        main.setUncaughtExceptionHandler((thread, failure) -> {
            hasFailed = true;
            handler.uncaughtException(thread, failure);
        });
        try {
            Runtime.getRuntime().addShutdownHook(new Thread(NormalEnd::closeAll, "kvorum: exit"));
        } catch (IllegalStateException e) {
            // The shutdown has already begun.
        }
    }

    static void remove(Tasks tasks) {
        OPEN.remove(tasks);
    }

    private static void closeAll() {
        if (OPEN.isEmpty() || hasFailed || !hasLastThreadEnded()) return;
        for (var tasks : List.copyOf(OPEN)) Tasks.failureOf(tasks::close);
    }

    /** The JVM then runs the hooks from Shutdown.shutdown, and otherwise from Shutdown.exit. */
    private static boolean hasLastThreadEnded() {
        var frames = Thread.getAllStackTraces().values().stream().flatMap(Arrays::stream);
        return frames.anyMatch(frame -> frame.getClassName().equals("java.lang.Shutdown") && frame.getMethodName().equals("shutdown"));
    }
}
