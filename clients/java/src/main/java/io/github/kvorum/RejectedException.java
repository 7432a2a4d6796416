package io.github.kvorum;

import java.util.Map;

/** The server rejected a request, for example for a missing permission. The client does not repeat it. */
public sealed class RejectedException extends Kvorum.Failure permits BusyException, ConflictException {
    private static final long serialVersionUID = 1;

    /** The fields of the server's error. It is empty if another program has responded. */
    final transient Map<String, Object> details;

    /** Whether an earlier attempt of the request has an unknown outcome. */
    transient boolean followsAttempt;

    RejectedException(int status, String message, Map<String, Object> details) {
        super(status, message, null);
        this.details = details;
    }
}
