package io.github.kvorum;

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
 */
final class Worker {
    private final Transport transport;
    private final Tasks tasks;
    private final String path;
    private final Kvorum.BytesWork work;
    private String pendingKey; // of a take without a response, or null

    Worker(Transport transport, Tasks tasks, String queue, Kvorum.BytesWork work) {
        this.transport = transport;
        this.tasks = tasks;
        this.path = Request.pathOf("queues", queue);
        this.work = work;
    }

    void start() {
        tasks.repeat("the worker of " + path, Duration.ZERO, this::step, this::settle);
    }

    private void step() throws Kvorum.Failure, InterruptedException {
        if (pendingKey == null) pendingKey = UUID.randomUUID().toString();
        process(take().with("wait", Timing.WAIT).retryFor(Timing.BRIEF_RETRY));
    }

    /** Returns the job that a take without a response may have claimed. */
    private void settle() throws Kvorum.Failure, InterruptedException {
        if (pendingKey != null) process(take().asFinal());
    }

    private Request take() {
        return new Request("POST", path + "/take").with("ttl", Timing.TTL).key(pendingKey);
    }

    private void process(Request take) throws Kvorum.Failure, InterruptedException {
        long sent = System.nanoTime();
        HttpResponse<byte[]> job = transport.sendForBytes(take);
        pendingKey = null;
        var receipt = job.headers().firstValue("Kvorum-Receipt");
        if (receipt.isEmpty()) return;
        var claim = path + "/claims/" + receipt.get();
        long granted = sent + TimeUnit.MILLISECONDS.toNanos(job.headers().firstValueAsLong("Kvorum-Waited-Ms").orElse(0));
        Optional<String> failure;
        boolean interrupted;
        try (var hold = Hold.start(transport, tasks.closing, claim, granted)) {
            failure = Tasks.failureOf(() -> work.run(job.body(), hold::check));
            interrupted = tasks.closing.isSet();
        } catch (Kvorum.Failure | LostException e) { // the job has not started
            failure = Optional.of(e.getMessage());
            interrupted = true;
        }
        if (failure.isPresent()) {
            Tasks.warn("job " + job.headers().firstValue("Kvorum-Job").orElse("") + " of " + path + " failed: " + failure.get());
            report(new Request("POST", claim + "/release").with("error", failure.get()).with("interrupted", interrupted));
        } else {
            report(new Request("DELETE", claim));
        }
    }

    /** Ends a claim. A claim outlasts an outage of the cluster, so the retries continue until the client closes. */
    private void report(Request result) throws Kvorum.Failure, InterruptedException {
        try {
            try {
                transport.send(result.retryFor(ChronoUnit.FOREVER.getDuration()));
            } catch (UnavailableException e) {
                transport.send(result.asFinal());
            }
        } catch (RejectedException e) {
            Tasks.warn("the result of a job was not confirmed, so it may run again: " + e.getMessage());
        }
    }
}
