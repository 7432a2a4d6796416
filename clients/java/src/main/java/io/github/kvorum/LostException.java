package io.github.kvorum;

/** The work under a lock or claim must stop, because it may expire, has ended or timed out, or the client is closing. */
public final class LostException extends IllegalStateException {
    private static final long serialVersionUID = 1;

    LostException(String path, String cause) {
        super("no longer holding " + path + ": " + cause);
    }
}
