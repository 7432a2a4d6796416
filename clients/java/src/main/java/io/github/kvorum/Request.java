package io.github.kvorum;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.stream.Collectors.joining;

import java.net.URLEncoder;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.UUID;
import java.util.regex.Pattern;

/** A request to a path below /api/v1/, and how to repeat it. The methods that return a Request change this one. */
final class Request {
    private static final Pattern DURATION_PART = Pattern.compile("(\\d*\\.?\\d+)(ms|s|m|h|)");
    private static final Map<String, Integer> MILLIS_BY_UNIT = Map.of("", 1000, "ms", 1, "s", 1000, "m", 60_000, "h", 3_600_000);

    final String method;
    final String path;
    private final Map<String, Object> query = new LinkedHashMap<>();
    private Duration timeout = Timing.TIMEOUT;
    final Map<String, String> headers = new LinkedHashMap<>();
    byte[] body = {};
    String key = UUID.randomUUID().toString();
    boolean isAbortable;
    Duration retryFor = Timing.RETRY;
    boolean isFinal;
    boolean isWrite;

    Request(String method, String path) {
        this.method = method;
        this.path = path;
    }

    /** Returns a path whose segments may contain any character. */
    static String pathOf(String... segments) {
        return Arrays.stream(segments).map(Request::encode).collect(joining("/"));
    }

    Request with(String parameter, Object value) {
        query.put(parameter, value);
        return this;
    }

    Request with(Map<String, ?> parameters) {
        query.putAll(parameters);
        return this;
    }

    Request header(String name, String value) {
        headers.put(name, value);
        return this;
    }

    /** Makes a write conditional on the revision of its key, which is 0 if the key does not exist. */
    Request ifRevision(long revision) {
        if (revision < 0) throw new IllegalArgumentException("the revision must be that of an entry, or 0 for a key that does not exist");
        return revision == 0 ? header("If-None-Match", "*") : header("If-Match", "\"" + revision + "\"");
    }

    Request body(byte[] body) {
        this.body = body;
        return this;
    }

    /** Replaces the idempotency key. */
    Request key(String key) {
        this.key = key;
        return this;
    }

    Request retryFor(Duration retryFor) {
        this.retryFor = retryFor;
        return this;
    }

    /** Sets whether close also ends the wait for a response, with a ClosedException. */
    Request abortable(boolean isAbortable) {
        this.isAbortable = isAbortable;
        return this;
    }

    Request timeout(Duration timeout) {
        this.timeout = timeout;
        return this;
    }

    /** Marks a request that gives something up, and is repeated even while the client closes. */
    Request asFinal() {
        isFinal = true;
        return retryFor(Timing.FINAL_RETRY);
    }

    /** Marks a request of the application, which must not see a rejection if any attempt may have changed something. */
    Request asWrite() {
        isWrite = !method.equals("GET") && !method.equals("HEAD");
        return this;
    }

    /** Returns the time limit of one attempt, which includes the parameter wait, such as 5 or "1m30s". */
    Duration attemptTimeout() {
        double waitMillis = DURATION_PART.matcher(format(query.getOrDefault("wait", 0))).results()
            .mapToDouble(part -> Double.parseDouble(part.group(1)) * MILLIS_BY_UNIT.get(part.group(2)))
            .sum();
        return timeout.plusMillis((long) waitMillis);
    }

    /** Returns the path with the query. The path may already have one. */
    String target() {
        var target = new StringJoiner("&", path + (path.contains("?") ? "&" : "?"), "");
        query.forEach((name, value) -> {
            for (Object element : value instanceof Collection<?> values ? values : List.of(value)) {
                target.add(encode(name) + "=" + encode(format(element)));
            }
        });
        return target.toString();
    }

    @Override
    public String toString() {
        return method + " /api/v1/" + path;
    }

    private static String format(Object value) {
        return value instanceof Duration duration ? duration.toMillis() + "ms" : value.toString();
    }

    private static String encode(String text) {
        return URLEncoder.encode(text, UTF_8).replace("+", "%20");
    }
}
