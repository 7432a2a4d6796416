package io.github.kvorum;

import static java.util.stream.Collectors.joining;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** Decides from the exception of a handler what becomes of its job. */
final class Failures {
    private static final int CAUSES_MAX = 4; // in a reason, of which the server stores 1000 bytes

    private Failures() {}

    /** Describes an exception and its causes. Of a long chain, it keeps the first and the last ones, which name the origin. */
    static String reasonOf(Throwable failure) {
        var causes = causesOf(failure);
        if (causes.size() > CAUSES_MAX) causes.subList(1, causes.size() + 1 - CAUSES_MAX).clear();
        return causes.stream().map(Tasks::describe).collect(joining("; caused by "));
    }

    /** Returns the parameters with which a release replaces the backoff, if the handler has asked for that. */
    static Map<String, ?> retryOf(Throwable failure) {
        for (var cause : causesOf(failure)) {
            if (cause instanceof PermanentException) return Map.of("permanent", true);
            if (cause instanceof RetryException retry) return Map.of("delay", retry.delay);
        }
        return Map.of();
    }

    private static List<Throwable> causesOf(Throwable failure) {
        var causes = new ArrayList<Throwable>();
        for (var cause = failure; cause != null && !causes.contains(cause); cause = cause.getCause()) causes.add(cause);
        return causes;
    }
}
