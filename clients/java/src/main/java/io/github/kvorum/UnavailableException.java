package io.github.kvorum;

/** The retries of a request have ended without its outcome. A write may have been applied. */
public final class UnavailableException extends Kvorum.Failure {
    private static final long serialVersionUID = 1;

    UnavailableException(int status, String message, Throwable cause) {
        super(status, message, cause);
    }
}
