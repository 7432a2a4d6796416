package io.github.kvorum;

import java.io.IOException;
import java.util.List;

/** Some jobs of {@link Kvorum#enqueueAll} are refused or uncertain. */
public final class EnqueueException extends IOException {
    private static final long serialVersionUID = 1;

    private final transient List<Enqueued> results;

    EnqueueException(String message, List<Enqueued> results, Throwable cause) {
        super(message, cause);
        this.results = results;
    }

    /**
     * Says what has become of the jobs.
     *
     * @return a result for each job, in their order
     */
    public List<Enqueued> results() {
        return results;
    }
}
