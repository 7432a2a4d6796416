package io.github.kvorum;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.stream.Collectors.joining;

import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpHeaders;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandler;
import java.net.http.HttpResponse.BodyHandlers;
import java.net.http.HttpResponse.BodySubscribers;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeoutException;
import javax.net.ssl.SSLContext;

/** Sends requests, and repeats them after transient failures. */
final class Transport {
    private static final String SCOPE = "Kvorum-Idempotency-Scope";

    private final Connections connections;
    private final String root;
    private final String authorization; // null without a user
    private final Event closing;
    private volatile String lastScope; // null until a response has one

    Transport(String url, String user, SSLContext tls, Event closing) {
        if (!url.matches("(?i)https?://.+") || URI.create(url).getHost() == null) {
            throw new IllegalArgumentException("the URL must have a scheme and a host, as in http://127.0.0.1:23790");
        }
        this.connections = new Connections(tls);
        this.root = url.replaceFirst("/$", "") + "/api/v1/";
        this.authorization = user == null || user.isEmpty() ? null : "Basic " + Base64.getEncoder().encodeToString(user.getBytes(UTF_8));
        this.closing = closing;
    }

    HttpResponse<String> send(Request request) throws Kvorum.Failure, InterruptedException {
        // An exception from a handler would count as a lost response, so a body that is not text becomes null.
        HttpResponse<String> response = send(request, head -> head.statusCode() >= 300
            ? BodySubscribers.ofString(UTF_8)
            : BodySubscribers.mapping(BodySubscribers.ofByteArray(), body -> Text.of(body).orElse(null)));
        if (response.body() == null) throw Text.refusal("the response to " + request, "call with a byte[] as the body");
        return response;
    }

    HttpResponse<byte[]> sendForBytes(Request request) throws Kvorum.Failure, InterruptedException {
        return send(request, BodyHandlers.ofByteArray());
    }

    Map<String, Object> sendForJson(Request request) throws Kvorum.Failure, InterruptedException {
        return Json.parseObject(send(request).body());
    }

    void close() {
        connections.close();
    }

    private <T> HttpResponse<T> send(Request request, BodyHandler<T> handler) throws Kvorum.Failure, InterruptedException {
        var cancel = request.isFinal ? new Event() : closing;
        long began = System.nanoTime();
        boolean mayBeApplied = false;
        var scope = lastScope;
        for (long pauseMillis = 50; ; pauseMillis = Math.min(2 * pauseMillis, 500)) {
            try {
                return attempt(request, handler, scope);
            } catch (RejectedException e) {
                if (!request.isWrite || !mayBeApplied || e.coversAllAttempts) throw e;
                var message = "the write may have been applied, although its repetition has failed: " + e.getMessage();
                throw new UnavailableException(e.status, message, null);
            } catch (UnavailableException e) {
                mayBeApplied |= !(e.getCause() instanceof ConnectException);
                var pause = Duration.ofMillis(ThreadLocalRandom.current().nextLong(pauseMillis / 2, pauseMillis));
                if (Timing.since(began).compareTo(request.retryFor) >= 0 || cancel.await(pause)) throw e;
            }
        }
    }

    private <T> HttpResponse<T> attempt(Request request, BodyHandler<T> handler, String scope) throws Kvorum.Failure, InterruptedException {
        if (Thread.interrupted()) throw new InterruptedException();
        var message = HttpRequest.newBuilder(URI.create(root + request.target()))
            .method(request.method, BodyPublishers.ofByteArray(request.body))
            .header("Idempotency-Key", request.key);
        request.headers.forEach(message::header);
        if (authorization != null) message.header("Authorization", authorization);
        var timeout = request.attemptTimeout();
        try {
            var response = connections.exchange(message.build(), handler, timeout, request.isAbortable ? closing : null);
            response.headers().firstValue(SCOPE).ifPresent(value -> lastScope = value);
            if (response.statusCode() >= 300) throw failure(request, response, scope);
            return response;
        } catch (ExecutionException e) {
            throw new UnavailableException(0, request + ": " + e.getCause(), e.getCause());
        } catch (TimeoutException e) {
            throw new UnavailableException(0, request + ": no response within " + timeout.toSeconds() + " s", e);
        }
    }

    private static Kvorum.Failure failure(Request request, HttpResponse<?> response, String scope) {
        int status = response.statusCode();
        var body = response.body() instanceof byte[] bytes ? new String(bytes, UTF_8) : String.valueOf(response.body());
        Map<String, Object> details;
        String text;
        try {
            details = Json.parseObject(body);
            text = Json.as(String.class, details.get("error"));
        } catch (IllegalArgumentException e) { // the response of a load balancer, for example
            details = Map.of();
            text = "status %s %.200s".formatted(status, body).strip();
        }
        if (details.get("grants") instanceof List<?> grants) {
            text += "; to permit it: " + grants.stream().map(String::valueOf).collect(joining(" && "));
        }
        var message = request + ": " + text;
        if (isTransient(status)) return new UnavailableException(status, message, null);
        var rejection = new RejectedException(status, message, details);
        rejection.coversAllAttempts = status == 412 && isRecorded(response.headers(), scope);
        return rejection;
    }

    /**
     * Returns whether the cluster has recorded a response as the outcome of all attempts, given the scope before the first one. In another
     * scope, as after a restore, the cluster has forgotten any earlier attempt, whose write may be what fails the condition.
     */
    private static boolean isRecorded(HttpHeaders headers, String scope) {
        return scope == null ? headers.allValues("Kvorum-Idempotency").contains("repeated") : headers.allValues(SCOPE).contains(scope);
    }

    /** Returns whether a status leaves the outcome unknown. A balancer may send any of these after it has forwarded the request. */
    private static boolean isTransient(int status) {
        return status == 408 || status == 499 || (status >= 500 && status != 501 && status != 507);
    }
}
