package io.github.kvorum;

import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;

/** Waits for the results of callbacks. */
final class Futures {
    private Futures() {}

    /** Waits for the future of an asynchronous callback, which must have one. */
    static void await(Future<?> future) throws Exception {
        resultOf(Arguments.present("future of a callback", future));
    }

    /**
     * Returns a value, or the result of a future, which may be another future. It throws the cause of a failure. A future is never
     * cancelled, because that would not stop its work.
     */
    static Object resultOf(Object value) throws Exception {
        try {
            // The get method of a minimal CompletionStage throws, although it is a Future too.
            if (value instanceof CompletionStage<?> stage) return resultOf(stage.toCompletableFuture().get());
            return value instanceof Future<?> future ? resultOf(future.get()) : value;
        } catch (ExecutionException e) {
            throw e.getCause() instanceof Exception cause ? cause : e;
        }
    }
}
