package io.github.kvorum;

/** The cluster did not serve a request within the time for retries. A write may have been applied. */
public final class UnavailableException extends Kvorum.Failure {
    private static final long serialVersionUID = 1;

    UnavailableException(int status, String message, Throwable cause) {
        super(status, message, cause);
    }
}
