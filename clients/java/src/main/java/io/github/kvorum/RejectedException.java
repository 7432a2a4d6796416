package io.github.kvorum;

import java.util.Map;

/** The server rejected a request, for example for a missing permission. A write was not applied. */
public sealed class RejectedException extends Kvorum.Failure permits BusyException, ConflictException {
    private static final long serialVersionUID = 1;

    /** The fields of the server's error. It is empty if another program has responded. */
    final transient Map<String, Object> details;

    /** Whether the cluster has recorded a false condition as the outcome of all attempts of the request. */
    transient boolean coversAllAttempts;

    RejectedException(int status, String message, Map<String, Object> details) {
        super(status, message, null);
        this.details = details;
    }

    /** Returns whether a key or job does not exist. Without details, status 404 says that the server has no such route. */
    boolean isAbsence() {
        return status == 404 && !details.isEmpty();
    }
}
