package io.github.kvorum;

/** The client is closed. */
public final class ClosedException extends IllegalStateException {
    private static final long serialVersionUID = 1;

    ClosedException() {
        super("the client is closed");
    }
}
