package io.github.kvorum;

/**
 * The result for one job of {@link Kvorum#enqueueAll}.
 *
 * @param status what has become of the job
 * @param id the number of the job, or of the one that it duplicates; otherwise 0
 * @param error why it is refused or uncertain; otherwise empty
 */
public record Enqueued(Status status, long id, String error) {
    /** What has become of a job. */
    public enum Status {
        /** It was added. */
        ADDED,
        /** A job with its ID had been added. */
        DUPLICATE,
        /** It was not added. */
        REFUSED,
        /** It may have been added. */
        UNCERTAIN
    }
}
