package io.github.kvorum;

import java.time.Duration;

/** A handler throws it to replace the backoff before the next attempt. The attempt counts. */
public final class RetryException extends RuntimeException {
    private static final long serialVersionUID = 1;
    private static final Duration DELAY_MAX = Duration.ofDays(30);

    /** The time before the next attempt. */
    public final Duration delay;

    /**
     * Creates the exception.
     *
     * @param message why the attempt has failed
     * @param delay the time before the next attempt. More than 30 days count as 30 days
     */
    public RetryException(String message, Duration delay) {
        this(message, delay, null);
    }

    /**
     * Creates the exception with a cause.
     *
     * @param message why the attempt has failed
     * @param delay the time before the next attempt. More than 30 days count as 30 days
     * @param cause becomes part of the job's reason
     */
    public RetryException(String message, Duration delay, Throwable cause) {
        super(message, cause);
        this.delay = Timing.min(Timing.max(Arguments.present("delay", delay), Duration.ZERO), DELAY_MAX);
    }
}
