package io.github.kvorum;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.Objects;

/** A job for {@link Kvorum#enqueueAll}. It is immutable: each option returns a copy. */
public final class Job {
    private static final int BYTES_MAX = 256 << 10;

    final byte[] body;
    final long delaySeconds;
    final Integer attempts; // null for the server's default
    final String id; // may be null

    private Job(byte[] body, long delaySeconds, Integer attempts, String id) {
        this.body = body;
        this.delaySeconds = delaySeconds;
        this.attempts = attempts;
        this.id = id;
    }

    /**
     * Returns a job of text.
     *
     * @param body up to 256 KiB
     * @return a job with the default options
     */
    public static Job of(String body) {
        return of(body.getBytes(UTF_8));
    }

    /**
     * Returns a job of bytes.
     *
     * @param body up to 256 KiB
     * @return a job with the default options
     */
    public static Job of(byte[] body) {
        if (body.length > BYTES_MAX) throw new IllegalArgumentException("a job must not be larger than 256 KiB");
        return new Job(body.clone(), 0, null, null);
    }

    /**
     * Sets the time before a worker can take the job.
     *
     * @param delay rounded up to seconds
     * @return the changed job
     */
    public Job delay(Duration delay) {
        return new Job(body, delay.plusNanos(999_999_999).toSeconds(), attempts, id);
    }

    /**
     * Sets the attempts after which the job is dead.
     *
     * @param attempts by default 18
     * @return the changed job
     */
    public Job attempts(int attempts) {
        return new Job(body, delaySeconds, attempts, id);
    }

    /**
     * Sets a deduplication ID.
     *
     * @param id for ten minutes, the queue adds no other job with it
     * @return the changed job
     */
    public Job id(String id) {
        return new Job(body, delaySeconds, attempts, Objects.requireNonNull(id));
    }
}
