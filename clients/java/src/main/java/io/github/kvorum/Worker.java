package io.github.kvorum;

import java.net.http.HttpHeaders;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.TimeUnit;

/**
 * Takes the jobs of a queue one at a time, and reports their results.
 *
 * <p>A take whose response is lost may have claimed a job, which would expire and lose an attempt. So the worker sends the same
 * idempotency key until it receives a response, which then has that claim.
 *
 * <p>A broken worker fails faster than healthy ones succeed, and would use up the attempts of most jobs. The server recognizes it by
 * the streak that each release passes on to the next, and then asks for a pause.
 */
final class Worker {
    private static final String NEW_STREAK = "new";

    private record Attempt(long id, int attempt, Hold hold) implements Kvorum.Claim {
        @Override
        public void run() {
            hold.check();
        }
    }

    private final Transport transport;
    private final Tasks tasks;
    private final String path;
    private final Duration ttl;
    private final Kvorum.Handler<byte[]> handler;

    // Owned by the task's thread.
    private String pendingKey; // of a take without a response, or null
    private String streak = NEW_STREAK;
    private boolean isPausing;

    Worker(Transport transport, Tasks tasks, String queue, Duration ttl, Kvorum.Handler<byte[]> handler) {
        Arguments.checkQueue(queue);
        Arguments.checkTtl(ttl);
        this.transport = transport;
        this.tasks = tasks;
        this.path = Request.pathOf("queues", queue);
        this.ttl = ttl;
        this.handler = Arguments.present("handler", handler);
    }

    void start() {
        tasks.repeat("the worker of " + path, Duration.ZERO, this::step, this::settle);
    }

    private void step() throws Kvorum.Failure, InterruptedException {
        if (pendingKey == null) pendingKey = UUID.randomUUID().toString();
        process(take().with("wait", Timing.WAIT).retryFor(Timing.BRIEF_RETRY).abortable(true));
    }

    /** Returns the job that a take without a response may have claimed. */
    private void settle() throws Kvorum.Failure, InterruptedException {
        if (pendingKey != null) process(take().asFinal());
    }

    private Request take() {
        return new Request("POST", path + "/take").with("ttl", ttl).with("worker", ThisProcess.NAME).key(pendingKey);
    }

    private void process(Request take) throws Kvorum.Failure, InterruptedException {
        long sent = System.nanoTime();
        HttpResponse<byte[]> job = transport.sendForBytes(take);
        pendingKey = null;
        var receipt = job.headers().firstValue("Kvorum-Receipt");
        if (receipt.isEmpty()) return;
        var claim = path + "/claims/" + receipt.get();
        long granted = sent + TimeUnit.MILLISECONDS.toNanos(job.headers().firstValueAsLong("Kvorum-Waited-Ms").orElse(0));
        long id = job.headers().firstValueAsLong("Kvorum-Job").orElse(0);
        int attempt = (int) job.headers().firstValueAsLong("Kvorum-Attempt").orElse(0);
        Optional<Throwable> failure;
        boolean interrupted;
        try (var hold = Hold.start(transport, tasks.closing, claim, ttl, granted)) {
            failure = Tasks.failureOf(() -> handler.run(job.body(), new Attempt(id, attempt, hold)));
            interrupted = tasks.closing.isSet();
        } catch (Kvorum.Failure | LostException e) { // the job has not started
            failure = Optional.of(e);
            interrupted = true;
        }
        if (failure.isEmpty()) {
            streak = NEW_STREAK;
            isPausing = false;
            report(new Request("DELETE", claim));
            return;
        }
        var subject = "job " + id + " of " + path + " failed";
        var text = Tasks.describe(failure.get());
        var release = new Request("POST", claim + "/release").with("error", text).with("interrupted", interrupted);
        if (interrupted) {
            Tasks.warn(subject + ": " + text);
            report(release);
        } else {
            Tasks.warn(subject, failure.get());
            var released = report(release.header("Kvorum-Streak", streak));
            if (released.isPresent()) extendStreak(released.get());
        }
    }

    private void extendStreak(HttpHeaders released) throws InterruptedException {
        streak = released.firstValue("Kvorum-Streak").filter(value -> !value.isEmpty()).orElse(NEW_STREAK);
        long pauseMillis = released.firstValueAsLong("Kvorum-Pause-Ms").orElse(0);
        if (pauseMillis > 0 && !isPausing) {
            Tasks.warn("the worker of " + path + ": several jobs have failed in a row while other workers succeed; "
                + "pausing between jobs until one succeeds");
        }
        isPausing = pauseMillis > 0;
        tasks.closing.await(Duration.ofMillis(pauseMillis));
    }

    /**
     * Ends a claim, and returns the headers of the response unless that is a rejection. A claim outlasts an outage of the cluster, so
     * the retries continue until the client closes.
     */
    private Optional<HttpHeaders> report(Request result) throws Kvorum.Failure, InterruptedException {
        try {
            try {
                return Optional.of(transport.send(result.retryFor(ChronoUnit.FOREVER.getDuration())).headers());
            } catch (UnavailableException e) {
                return Optional.of(transport.send(result.asFinal()).headers());
            }
        } catch (RejectedException e) {
            Tasks.logFailure("the result of a job was not confirmed, so it may run again", e);
            return Optional.empty();
        }
    }
}
