package io.github.kvorum;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collection;
import java.util.Map;
import java.util.UUID;

/**
 * Passes the versions of a folder to the application, and reports the results to rollouts.
 *
 * <p>Each poll reports on the content of the previous response, and confirms it unless it names a failure. So the health check runs
 * between any change and the next poll. In the state INTERRUPTED, the last poll repeats the previous report, so that it neither rejects
 * nor confirms the content.
 *
 * <p>The first content comes from the cluster. The application starts from the cache only if a request fails, if the store has lost the
 * folder, or if apply rejects content that is not a candidate.
 */
final class Follower {
    private static final Duration HEALTH_INTERVAL = Duration.ofSeconds(1);

    /** What has become of the last content from the cluster. test/clients checks the transitions in all libraries. */
    private enum State {
        STARTING(null), // there is none yet
        APPLYING(null), // apply is running, for that content or for the base
        UNCHECKED(null), // it is in use, and the health check is due
        HEALTHY(null), // it is in use. A candidate is checked again after each poll, and other content is cached
        UNHEALTHY("broken"), // it is not a candidate, so it stays in use, and is checked again after each poll
        REVERTED("broken"), // it is an unhealthy candidate, which the base has replaced at once, even without a connection
        REJECTED("failed"), // apply has failed, and the base is in use. Unless it is a candidate, it is tried again after each poll
        INTERRUPTED(null); // a callback has failed while the client was closing, which may be the cause

        /** The parameter with which a poll reports the failure, or null. */
        final String verdict;

        State(String verdict) {
            this.verdict = verdict;
        }
    }

    private final Transport transport;
    private final Tasks tasks;
    private final String prefix;
    private final Map<String, Object> identity;
    private final Path cache;
    private final Kvorum.Apply apply;
    private final Kvorum.Health health;
    private final Participant participant = new Participant();
    private final Event configured = new Event();
    private volatile RejectedException refusal; // of the arguments, before any content was applied

    // Owned by the task's thread.
    private Content cached; // what the cache had at the start, until the application has some content
    private Content base; // the last content that was applied, and was not a candidate
    private Content seen; // the content that the next poll reports on
    private State state = State.STARTING; // of that content
    private String error = ""; // the last failure of a callback, until some content is healthy
    private Map<String, String> reported = Map.of(); // by the previous poll
    private Content unsaved; // healthy content that is still to be cached
    private boolean cacheFails;

    Follower(Transport transport, Tasks tasks, String prefix, String machine, Path cache, Collection<String> tags, Kvorum.Apply apply,
            Kvorum.Health health) {
        Arguments.checkFolder(prefix);
        Arguments.checkMachine(machine);
        this.transport = transport;
        this.tasks = tasks;
        this.prefix = prefix;
        this.identity = Map.of("prefix", prefix, "machine", machine, "tag", Arguments.machineTags(tags), "process", UUID.randomUUID());
        this.cache = Arguments.present("cache", cache).toAbsolutePath();
        this.apply = Arguments.present("apply function", apply);
        this.health = Arguments.present("health check", health);
    }

    /** Returns once a version is in use. */
    void start() throws InterruptedException {
        loadCache();
        Kvorum.Action withdraw = () -> transport.send(request(report(seen)).with("stopping", true).asFinal());
        tasks.repeat("the folder " + prefix, Duration.ZERO, this::step, withdraw);
        NormalEnd.add(tasks);
        while (!configured.await(Duration.ofMillis(100))) {
            if (refusal != null) throw new IllegalArgumentException(refusal.getMessage(), refusal);
            tasks.checkOpen();
        }
    }

    private void step() throws Kvorum.Failure, InterruptedException, Tasks.Abandoned, Tasks.Finished {
        if (state == State.INTERRUPTED) throw new Tasks.Finished(); // the client may stay open for its jobs
        try {
            adopt(cached != null && seen == null ? pollAtStart() : poll(seen, needsCheck() ? HEALTH_INTERVAL : Timing.WAIT));
        } catch (Kvorum.Failure | RuntimeException e) {
            startFromCache();
            throw e;
        } finally {
            checkHealth();
            save();
        }
    }

    private void loadCache() {
        try {
            if (Files.exists(cache)) cached = Content.load(cache, prefix);
        } catch (IOException | RuntimeException e) {
            Tasks.warn("starting without a cached configuration", e);
        }
    }

    /**
     * Returns the first content of a process that has a cache.
     *
     * <p>The server may hold a first poll for 6 s while it looks for siblings, so a read decides whether there is an outage. Only a poll
     * with the cached version reveals a lost store. It is omitted if the keys are unchanged, because it would confirm them before the
     * application has them.
     */
    private Content pollAtStart() throws Kvorum.Failure, InterruptedException, Tasks.Abandoned {
        try {
            transport.sendForBytes(new Request("GET", "kv").with("key", prefix).retryFor(Timing.CACHE_DELAY).timeout(Timing.CACHE_DELAY));
        } catch (RejectedException e) {
            // Usually there is no such key.
        }
        var content = poll(null, Timing.WAIT);
        return content.hasKeysOf(cached) && !content.candidate() ? content : poll(cached, Duration.ZERO);
    }

    private void startFromCache() {
        var content = cached;
        cached = null;
        if (content == null || tasks.closing.isSet()) return;
        var failure = Tasks.failureOf(() -> apply.accept(content.folder()));
        if (failure.isPresent()) {
            Tasks.warn("starting without a cached configuration", failure.get());
            return;
        }
        Tasks.warn("the folder " + prefix + ": starting with the cached configuration");
        base = content;
        configured.set();
    }

    private Map<String, String> report(Content known) {
        if (state == State.INTERRUPTED) return reported;
        var version = known == null ? "" : known.version();
        return state.verdict == null ? Map.of("version", version) : Map.of("version", version, state.verdict, "true", "error", error);
    }

    private Request request(Map<String, String> report) {
        return participant.sign(new Request("POST", "folder").with(identity).with(report));
    }

    private Content poll(Content known, Duration wait) throws Kvorum.Failure, InterruptedException, Tasks.Abandoned {
        reported = report(known);
        var request = request(reported).with("wait", wait).retryFor(Timing.BRIEF_RETRY).abortable(wait.equals(Timing.WAIT));
        if (known != null) request.header("Prefer", "return=minimal");
        try {
            var response = transport.send(request);
            participant.remember(response);
            return response.statusCode() == 204 ? known : Content.parse(response.body(), prefix);
        } catch (RejectedException e) {
            if (e.status == 400 && !configured.isSet()) {
                refusal = e;
                throw new Tasks.Abandoned();
            }
            var kept = base != null ? base : cached;
            if (e.status != 409 || kept == null) throw e;
            Tasks.warn("keeping the configuration: " + e.getMessage()); // the store has lost the folder
            return kept;
        }
    }

    private void adopt(Content content) {
        if (state == State.STARTING && base != null) {
            // The first poll only announces the process. The second has the cached version, which reveals a lost store.
            seen = base;
            state = State.UNCHECKED;
        } else if (seen == null || !content.version().equals(seen.version()) || (state == State.REJECTED && !content.candidate())) {
            change(content);
        }
    }

    private void change(Content content) {
        seen = content;
        state = State.APPLYING;
        var failure = Tasks.failureOf(() -> apply.accept(content.folder()));
        if (failure.isPresent()) {
            fail(State.REJECTED, failure.get());
            if (!content.candidate()) startFromCache(); // the current release follows a rejected candidate
            return;
        }
        if (!content.candidate()) base = content;
        else if (base == null) base = cached;
        cached = null;
        state = State.UNCHECKED;
        configured.set();
    }

    private boolean needsCheck() {
        return state == State.HEALTHY ? seen.candidate() : state == State.UNCHECKED || state == State.UNHEALTHY;
    }

    private void checkHealth() {
        if (!needsCheck()) return;
        var failure = Tasks.failureOf(this::requireHealth);
        if (failure.isPresent()) {
            fail(seen.candidate() ? State.REVERTED : State.UNHEALTHY, failure.get());
            return;
        }
        state = State.HEALTHY;
        error = "";
        if (!seen.candidate()) unsaved = seen;
    }

    private void requireHealth() throws Exception {
        if (Boolean.FALSE.equals(Futures.resultOf(health.check()))) throw new Unhealthy();
    }

    /** Writes the cache. After a failure, the next step tries again. */
    private void save() {
        if (unsaved == null) return;
        try {
            unsaved.save(cache);
            unsaved = null;
        } catch (IOException e) {
            if (!cacheFails) Tasks.warn("cannot cache the configuration: " + e);
        }
        cacheFails = unsaved != null;
    }

    /** Enters the state that follows the failure of a callback. */
    private void fail(State next, Throwable failure) {
        boolean isInterrupted = tasks.isStopping;
        var text = Tasks.describe(failure);
        if (!text.equals(error) && !isInterrupted) Tasks.warn("rejected the configuration", failure);
        error = text;
        if (next != State.UNHEALTHY) revert();
        state = isInterrupted ? State.INTERRUPTED : next;
    }

    private void revert() {
        state = State.APPLYING;
        if (base == null) return;
        Tasks.failureOf(() -> apply.accept(base.folder())).ifPresent(e -> Tasks.warn("cannot restore the configuration", e));
    }

    /** The failure of a health check that has returned false. Neither its type nor its stack trace would tell anything. */
    private static final class Unhealthy extends Exception {
        private static final long serialVersionUID = 1;

        Unhealthy() {
            super("the health check returned false", null, false, false);
        }

        @Override
        public String toString() {
            return getMessage();
        }
    }
}
