package io.github.kvorum;

import java.math.BigDecimal;
import java.net.http.HttpHeaders;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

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
    private static final Duration GRACE = Duration.ofSeconds(3); // after its timeout, in which a handler must stop

    private record Attempt(long id, int attempt, Runnable check) implements Kvorum.Claim {
        @Override
        public void run() {
            check.run();
        }
    }

    /** trace may be null. If the attempt was interrupted, the job is not at fault. */
    private record JobFailure(String reason, Throwable trace, boolean interrupted, Map<String, ?> retry) {
        static JobFailure interruption(Throwable cause) {
            return new JobFailure(Failures.reasonOf(cause), null, true, Map.of());
        }
    }

    private final Transport transport;
    private final Tasks tasks;
    private final String queue;
    private final String path;
    private final Kvorum.WorkOptions options;
    private final Kvorum.Handler<byte[]> handler;

    private volatile Long stopped; // the System.nanoTime of the stop, or null
    private volatile Event attemptEnded; // null before the first job

    // Owned by the task's thread.
    private final Runner runner;
    private String pendingKey; // of a take without a response, or null
    private String streak = NEW_STREAK;
    private boolean isPausing;

    Worker(Transport transport, Tasks tasks, String queue, Kvorum.WorkOptions options, Kvorum.Handler<byte[]> handler) {
        Arguments.checkQueue(queue);
        this.transport = transport;
        this.tasks = tasks;
        this.queue = queue;
        this.path = Request.pathOf("queues", queue);
        this.options = Arguments.present("options", options);
        this.runner = new Runner("the handler of " + path);
        this.handler = Arguments.present("handler", handler);
    }

    void start() {
        tasks.repeat("the worker of " + path, Duration.ZERO, this::step, this::settle);
    }

    /** Starts no further job. */
    synchronized void stop() {
        if (stopped == null) stopped = System.nanoTime();
    }

    /** After stop, returns whether a running job would have time left. */
    boolean mayFinish() {
        return !isInterrupted();
    }

    /**
     * After stop, waits for the running job for as long as it may continue. Call it before the rest of the client closes, because the
     * job may need that, for example for a lock.
     */
    void awaitJob() throws InterruptedException {
        var ended = attemptEnded;
        if (ended != null && !isInterrupted()) ended.await(options.finishWait.minus(Timing.since(stopped)));
    }

    private boolean isInterrupted() {
        return tasks.closing.isSet() || (stopped != null && Timing.since(stopped).compareTo(options.finishWait) >= 0);
    }

    private void step() throws Kvorum.Failure, InterruptedException {
        if (stopped != null) {
            tasks.closing.await(Timing.WAIT);
            return;
        }
        if (pendingKey == null) pendingKey = UUID.randomUUID().toString();
        process(take().with("wait", Timing.WAIT).retryFor(Timing.BRIEF_RETRY).abortable(true));
    }

    /** Returns the job that a take without a response may have claimed. */
    private void settle() throws Kvorum.Failure, InterruptedException {
        runner.close();
        if (pendingKey != null) process(take().asFinal());
    }

    private Request take() {
        return new Request("POST", path + "/take").with("ttl", options.ttl).with("worker", ThisProcess.NAME).key(pendingKey);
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
        Optional<JobFailure> failure;
        attemptEnded = new Event(); // before the check for a stop, which otherwise might not wait for this job
        try (var hold = Hold.start(transport, tasks.closing, claim, options.ttl, granted)) {
            if (stopped != null) throw new LostException(claim, "the client is closing");
            failure = attempt(job.body(), id, attempt, claim, hold);
        } catch (Kvorum.Failure | LostException e) { // the job has not started
            failure = Optional.of(JobFailure.interruption(e));
        } finally {
            attemptEnded.set();
        }
        if (failure.isPresent()) {
            release(claim, id, attempt, failure.get());
            return;
        }
        streak = NEW_STREAK;
        isPausing = false;
        report(new Request("DELETE", claim));
    }

    /** Runs the handler within its time limit. */
    private Optional<JobFailure> attempt(byte[] body, long id, int attempt, String claim, Hold hold) throws InterruptedException {
        long began = System.nanoTime();
        Runnable check = () -> {
            hold.check();
            if (hasTimedOut(began)) throw new LostException(claim, "the job has reached its time limit");
            if (isInterrupted()) throw new LostException(claim, "the client is closing");
        };
        Kvorum.Action handle = () -> handler.run(body, new Attempt(id, attempt, check));
        Optional<Throwable> thrown;
        try {
            thrown = options.timeout == null ? Tasks.failureOf(handle) : runner.run(handle, options.timeout.plus(GRACE));
        } catch (TimeoutException e) {
            return Optional.of(new JobFailure(timedOut() + ", and the handler is still running", null, false, Map.of()));
        }
        return thrown.map(e -> {
            if (hasTimedOut(began)) return new JobFailure(timedOut() + ": " + Failures.reasonOf(e), e, false, Map.of());
            if (isInterrupted()) return JobFailure.interruption(e);
            // A handler may have wrapped the loss of its claim like any other error, but the job is not at fault.
            boolean isHeld = Tasks.failureOf(hold::check).isEmpty();
            return new JobFailure(Failures.reasonOf(e), e, false, isHeld ? Failures.retryOf(e) : Map.of());
        });
    }

    private boolean hasTimedOut(long began) {
        return options.timeout != null && Timing.since(began).compareTo(options.timeout) >= 0;
    }

    private String timedOut() {
        return "timed out after " + BigDecimal.valueOf(options.timeout.toMillis(), 3).stripTrailingZeros().toPlainString() + " s";
    }

    private void release(String claim, long id, int attempt, JobFailure failure) throws Kvorum.Failure, InterruptedException {
        var subject = "job " + id + " of " + path;
        Tasks.warnWithTrace("attempt " + attempt + " of " + subject + " failed: " + failure.reason, failure.trace);
        var release = new Request("POST", claim + "/release").with("error", failure.reason).with("interrupted", failure.interrupted);
        if (!failure.interrupted) release.header("Kvorum-Streak", streak);
        var released = report(release.with(failure.retry));
        if (released.isEmpty()) return;
        if (Boolean.TRUE.equals(Json.parseObject(released.get().body()).get("dead"))) {
            Tasks.warn(subject + " is dead; to retry it: kvorum queues retry " + queue + " " + id);
        }
        if (!failure.interrupted) extendStreak(released.get().headers());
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
     * Ends a claim, and returns the response unless that is a rejection. A claim outlasts an outage of the cluster, so
     * the retries continue until the client closes.
     */
    private Optional<HttpResponse<String>> report(Request result) throws Kvorum.Failure, InterruptedException {
        try {
            try {
                return Optional.of(transport.send(result.retryFor(ChronoUnit.FOREVER.getDuration())));
            } catch (UnavailableException e) {
                return Optional.of(transport.send(result.asFinal()));
            }
        } catch (RejectedException e) {
            Tasks.logFailure("the result of a job was not confirmed, so it may run again", e);
            return Optional.empty();
        }
    }
}
