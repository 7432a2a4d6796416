package io.github.kvorum;

import java.time.Duration;

/** The client's time limits. */
final class Timing {
    /** Until a registration expires, and by default a lock or claim. */
    static final Duration TTL = Duration.ofSeconds(10);

    /** Of a long poll. */
    static final Duration WAIT = Duration.ofSeconds(5);

    /** Of one attempt, in addition to the wait of a long poll. */
    static final Duration TIMEOUT = Duration.ofSeconds(5);

    /** How long the application's requests are repeated. */
    static final Duration RETRY = Duration.ofSeconds(30);

    /** Outlasts a change of the leader. */
    static final Duration BRIEF_RETRY = Duration.ofSeconds(2);

    /** How long {@code follow} waits for the cluster before it uses the cache. */
    static final Duration CACHE_DELAY = Duration.ofSeconds(2);

    /** Of a request that gives something up, which would otherwise expire. */
    static final Duration FINAL_RETRY = Duration.ofSeconds(5);

    /** How long {@code close} waits. */
    static final Duration CLOSE = Duration.ofSeconds(10);

    private Timing() {}

    static Duration min(Duration a, Duration b) {
        return a.compareTo(b) < 0 ? a : b;
    }

    static Duration max(Duration a, Duration b) {
        return a.compareTo(b) > 0 ? a : b;
    }

    /** Returns the time that has passed since a value of {@link System#nanoTime}. */
    static Duration since(long nanoTime) {
        return Duration.ofNanos(System.nanoTime() - nanoTime);
    }
}
