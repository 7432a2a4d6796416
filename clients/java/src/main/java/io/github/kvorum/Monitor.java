package io.github.kvorum;

import java.time.Duration;

/**
 * Runs the health check of an instance, with the defaults of the command register.
 *
 * <p>A check may ignore an interrupt, so it has a thread of its own, and the heartbeats only read the verdict. A check that hangs counts
 * as one failure for each timeout that has passed. The first result needs no confirmation.
 */
final class Monitor {
    static final Duration INTERVAL = Duration.ofSeconds(1);
    private static final Duration TIMEOUT = Duration.ofMillis(1500);
    private static final int CONSECUTIVE = 2; // results that change the verdict
    private static final String TIMED_OUT = "the health check has not returned within 1.5 s";

    private final Kvorum.Health health;
    private volatile String verdict;
    private volatile Long began; // the System.nanoTime of the running check's start, or null
    private long contrary; // consecutive results that contradict the verdict

    Monitor(Kvorum.Health health) {
        this.health = health;
    }

    /** Returns why the instance is unhealthy, "" if it is healthy, or null before the first result. */
    String verdict() {
        return timeouts() >= CONSECUTIVE ? TIMED_OUT : verdict;
    }

    void check() {
        began = System.nanoTime();
        var result = run();
        long timeouts = timeouts();
        var reason = timeouts > 0 ? TIMED_OUT : result;
        contrary += Math.max(timeouts, 1);
        if (verdict == null || reason.isEmpty() == verdict.isEmpty() || contrary >= CONSECUTIVE) {
            verdict = reason;
            contrary = 0;
        }
        began = null;
    }

    private String run() {
        try {
            return Boolean.FALSE.equals(Futures.resultOf(health.check())) ? "the health check returned false" : "";
        } catch (Throwable e) {
            return "%.200s".formatted(Tasks.describe(e).replaceAll("[\\s\\p{Cc}]+", " ")); // the server accepts only one line
        }
    }

    private long timeouts() {
        Long start = began;
        return start == null ? 0 : Timing.since(start).dividedBy(TIMEOUT);
    }
}
