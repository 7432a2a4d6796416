package io.github.kvorum;

/** A key does not have the revision that a write requires. Its status is 412. */
public final class ConflictException extends RejectedException {
    private static final long serialVersionUID = 1;

    ConflictException(RejectedException rejection) {
        super(rejection.status, rejection.getMessage(), rejection.details);
    }
}
