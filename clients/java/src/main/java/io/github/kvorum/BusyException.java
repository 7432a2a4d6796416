package io.github.kvorum;

/** Others have held a lock for the whole wait. Its status is 409. */
public final class BusyException extends RejectedException {
    private static final long serialVersionUID = 1;

    BusyException(RejectedException rejection) {
        super(rejection.status, rejection.getMessage(), rejection.details);
    }
}
