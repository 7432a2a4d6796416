package io.github.kvorum;

import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Map;
import java.util.Optional;

/**
 * Passes the versions of a folder to the application. It only reads the folder, so rollouts do not know it.
 *
 * <p>It compares the keys of the responses instead of their revisions, which a restored store uses again for other changes. Status 409
 * means that the store was replaced by an empty one. The subscriber then ignores the folder until that has keys again, because the
 * server would take it for a deletion after a compaction.
 */
final class Subscriber {
    private static final Duration IDLE_WAIT = Duration.ofSeconds(30); // of a poll; it is long because each response has the whole folder
    private static final Duration INTERVAL = Duration.ofMillis(250); // the least time between two polls

    private final Transport transport;
    private final Tasks tasks;
    private final String prefix;
    private final String name;
    private final Kvorum.Apply apply;

    // Owned by the caller of start, and then by the task's thread.
    private long revision; // of the last response
    private Map<String, Object> seen = Map.of("keys", Map.of()); // its other fields
    private Map<String, Object> applied; // null after a rejection
    private boolean isLost;
    private Optional<String> logged = Optional.empty(); // the last failure of apply, until it succeeds

    Subscriber(Transport transport, Tasks tasks, String prefix, Kvorum.Apply apply) {
        Arguments.checkFolder(prefix);
        this.transport = transport;
        this.tasks = tasks;
        this.prefix = prefix;
        this.name = "the subscription to " + prefix;
        this.apply = Arguments.present("apply function", apply);
    }

    /** Delivers the first version, and then the later ones in the background. */
    void start() throws Exception {
        tasks.checkOpen();
        try {
            poll(Duration.ZERO, Timing.BRIEF_RETRY);
        } catch (UnavailableException e) {
            tasks.checkOpen();
            Tasks.logFailure(name, e);
            try {
                poll(Duration.ZERO, ChronoUnit.FOREVER.getDuration());
            } catch (UnavailableException closing) {
                throw new ClosedException(); // nothing else ends the retries
            }
        }
        deliver();
        tasks.repeat(name, INTERVAL, this::step, () -> {}); // with a last step, close waits for apply instead of interrupting it
    }

    private void step() throws Kvorum.Failure, InterruptedException {
        try {
            poll(applied == null ? Timing.WAIT : IDLE_WAIT, Timing.BRIEF_RETRY);
        } catch (RejectedException e) {
            if (e.status != 409) throw e;
            Tasks.warn(name + ": keeping the last keys, because the store has lost the folder");
            revision = 0;
            isLost = true;
            return;
        }
        isLost &= !hasKeys();
        if (isLost || seen.equals(applied) || tasks.closing.isSet()) return;
        var failure = Tasks.failureOf(this::deliver);
        var text = failure.map(Tasks::describe);
        if (failure.isPresent() && !text.equals(logged) && !tasks.closing.isSet()) Tasks.warn(name + ": rejected the keys", failure.get());
        logged = text;
    }

    private void deliver() throws Exception {
        applied = null;
        apply.accept(new Folder(seen));
        applied = seen;
    }

    private void poll(Duration wait, Duration retryFor) throws Kvorum.Failure, InterruptedException {
        var request = new Request("GET", "folder").with(Map.of("prefix", prefix, "had_keys", hasKeys(), "wait", wait));
        if (revision != 0) request.with("since", revision);
        var fields = transport.sendForJson(request.retryFor(retryFor).abortable(true));
        revision = Json.asLong(fields.remove("revision"));
        seen = fields;
    }

    private boolean hasKeys() {
        return seen.values().stream().anyMatch(field -> field instanceof Map<?, ?> keys && !keys.isEmpty());
    }
}
