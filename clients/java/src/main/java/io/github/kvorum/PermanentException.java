package io.github.kvorum;

/** A handler throws it if no further attempt can succeed. The job is dead at once. */
public final class PermanentException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /**
     * Creates the exception.
     *
     * @param message why the job cannot succeed
     */
    public PermanentException(String message) {
        this(message, null);
    }

    /**
     * Creates the exception with a cause.
     *
     * @param message why the job cannot succeed
     * @param cause becomes part of the job's reason
     */
    public PermanentException(String message, Throwable cause) {
        super(message, cause);
    }
}
