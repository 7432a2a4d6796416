package io.github.kvorum;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.UUID;

/**
 * Passes the versions of a folder to the application, and reports the results to rollouts.
 *
 * <p>Each poll reports on the content of the previous response, and confirms it unless it names a failure. So the health check runs
 * between any change and the next poll. After a failure:
 *
 * <ul>
 *   <li>If apply has failed, the application returns to the base. Content other than a candidate is tried again after each poll.
 *   <li>An unhealthy candidate is replaced by the base at once, even without a connection.
 *   <li>Other unhealthy content stays in use, and is checked after each poll until it passes. Only then is it cached.
 *   <li>While the client closes, the stop may be the cause. The last poll then repeats the previous report, so that it neither rejects
 *       nor confirms the content.
 * </ul>
 */
final class Follower {
    private static final Duration HEALTH_INTERVAL = Duration.ofSeconds(1);

    private final Transport transport;
    private final Tasks tasks;
    private final Map<String, String> identity;
    private final Path cache;
    private final Kvorum.Apply apply;
    private final Kvorum.Action health;
    private final Event configured = new Event();

    // Owned by the task's thread.
    private boolean hasStarted;
    private Content base; // the last content that was applied, and was not a candidate
    private Content seen; // the content that the next poll reports on
    private boolean isInUse; // of that content
    private boolean isHealthy;
    private Map<String, String> failure = Map.of(); // the parameters that report it
    private Map<String, String> reported = Map.of(); // by the previous poll
    private boolean isInterrupted; // a callback has failed while the client was closing

    Follower(Transport transport, Tasks tasks, String prefix, String machine, Path cache, Kvorum.Apply apply, Kvorum.Action health) {
        this.transport = transport;
        this.tasks = tasks;
        this.identity = Map.of("prefix", prefix, "machine", machine, "process", UUID.randomUUID().toString());
        this.cache = cache.toAbsolutePath();
        this.apply = apply;
        this.health = health;
    }

    /** Returns once a version is in use. */
    void start() throws InterruptedException {
        Kvorum.Action withdraw = () -> transport.send(request(isInterrupted ? reported : report()).with("stopping", true).asFinal());
        tasks.repeat("the folder " + identity.get("prefix"), Duration.ZERO, this::step, withdraw);
        while (!configured.await(Duration.ofMillis(100))) tasks.checkOpen();
    }

    private void step() throws Kvorum.Failure, InterruptedException {
        if (!hasStarted) {
            hasStarted = true;
            Tasks.failureOf(this::startFromCache).ifPresent(text -> Tasks.warn("starting without a cached configuration: " + text));
        }
        try {
            adopt(poll());
        } finally {
            checkHealth();
        }
    }

    private void startFromCache() throws Exception {
        if (!Files.exists(cache)) return;
        var cached = Content.parse(Files.readString(cache));
        apply.accept(cached.folder());
        base = cached;
        configured.set();
    }

    private Map<String, String> report() {
        var report = new HashMap<>(failure);
        report.put("version", seen == null ? "" : seen.version());
        return report;
    }

    private Request request(Map<String, String> report) {
        return new Request("POST", "folder").with(identity).with(report);
    }

    private Content poll() throws Kvorum.Failure, InterruptedException {
        reported = report();
        var request = request(reported).with("wait", needsCheck() ? HEALTH_INTERVAL : Timing.WAIT).retryFor(Timing.BRIEF_RETRY);
        try {
            return Content.parse(transport.send(request).body());
        } catch (RejectedException e) {
            if (e.status != 409 || base == null) throw e;
            Tasks.warn("keeping the configuration: " + e.getMessage()); // the store has lost the folder
            return base;
        }
    }

    private void adopt(Content content) {
        if (base != null && seen == null) {
            // The first poll only announces the process. The second has the cached version, which reveals a lost store.
            seen = base;
            isInUse = true;
        } else if (seen == null || !content.version().equals(seen.version()) || !(isInUse || content.candidate())) {
            seen = content;
            isHealthy = false;
            failure = Map.of();
            if (!succeeds(() -> apply.accept(content.folder()), "failed")) {
                revert();
                return;
            }
            isInUse = true;
            if (!content.candidate()) base = content;
            configured.set();
        }
    }

    private boolean needsCheck() {
        return isInUse && (seen.candidate() || !isHealthy);
    }

    private void checkHealth() {
        if (!needsCheck()) return;
        if (!succeeds(health, "broken")) {
            if (seen.candidate()) revert();
            return;
        }
        isHealthy = true;
        failure = Map.of();
        try {
            if (!seen.candidate()) seen.save(cache);
        } catch (IOException e) {
            Tasks.warn("cannot cache the configuration: " + e);
        }
    }

    /** Runs a callback, and records its failure under a verdict. */
    private boolean succeeds(Kvorum.Action callback, String verdict) {
        var error = Tasks.failureOf(callback);
        error.ifPresent(text -> {
            isInterrupted = tasks.closing.isSet();
            if (!text.equals(failure.get("error")) && !isInterrupted) Tasks.warn("rejected the configuration: " + text);
            failure = Map.of(verdict, "true", "error", text);
        });
        return error.isEmpty();
    }

    private void revert() {
        isInUse = false;
        if (base == null) return;
        Tasks.failureOf(() -> apply.accept(base.folder())).ifPresent(text -> Tasks.warn("cannot restore the configuration: " + text));
    }
}
