package io.github.kvorum;

import java.time.Duration;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.TimeUnit;

/** One place in the line for a lock. Closing it releases the lock, or leaves the line. */
final class Lock implements AutoCloseable {
    private static final Duration INTERVAL = Duration.ofMillis(500); // the least time between two requests for the lock

    private final Transport transport;
    private final Tasks tasks;
    private final String path;
    private final Kvorum.LockOptions options;
    private final String ticket = UUID.randomUUID().toString(); // keeps our place in line between requests
    private boolean isPending; // a request has not ended, and may have created the entry
    private Object id; // null until a response has named it
    private RejectedException busy; // the last response, if others hold the lock

    Lock(Transport transport, Tasks tasks, String name, Kvorum.LockOptions options) {
        this.transport = transport;
        this.tasks = tasks;
        this.path = Request.pathOf("locks", name);
        this.options = options;
    }

    /** Waits for the lock, and renews it during the work. */
    void run(Kvorum.Work work) throws Exception {
        long began = System.nanoTime();
        long sent;
        Map<String, Object> grant;
        while (true) {
            tasks.checkOpen();
            sent = System.nanoTime();
            var left = waitLeft(began);
            grant = request(Timing.min(left, Timing.WAIT), Timing.min(Timing.max(left, Timing.BRIEF_RETRY), Timing.RETRY));
            if (grant != null) break;
            if (waitLeft(began).isZero()) throw new BusyException(busy);
            tasks.closing.await(Timing.min(INTERVAL.minus(Timing.since(sent)), waitLeft(began)));
        }
        tasks.checkOpen();
        long waitedMillis = grant.containsKey("waited_ms") ? Json.asLong(grant.get("waited_ms")) : 0;
        long granted = sent + TimeUnit.MILLISECONDS.toNanos(waitedMillis);
        try (var hold = Hold.start(transport, tasks.closing, path + "/" + id, options.ttl, granted)) {
            work.run(Json.as(String.class, grant.get("fence")), hold::check);
        }
    }

    /** An entry that remains delays the other waiters until it expires, so this also works on an interrupted thread. */
    @Override
    public void close() {
        boolean interrupted = Thread.interrupted();
        try {
            if (isPending) request(Duration.ZERO, Duration.ZERO);
            if (id != null) transport.send(new Request("DELETE", path + "/" + id).asFinal());
        } catch (InterruptedException e) {
            interrupted = true;
        } catch (Kvorum.Failure e) {
            // The entry has ended, or will expire.
        } finally {
            if (interrupted) Thread.currentThread().interrupt();
        }
    }

    private Duration waitLeft(long began) {
        return Timing.max(options.maxWait.minus(Timing.since(began)), Duration.ZERO);
    }

    /** Returns the grant, or null if others hold the lock. */
    private Map<String, Object> request(Duration wait, Duration retryFor) throws Kvorum.Failure, InterruptedException {
        isPending = true;
        try {
            var query = Map.of("ticket", ticket, "ttl", options.ttl, "wait", wait, "owner", ThisProcess.NAME);
            var grant = transport.sendForJson(new Request("POST", path).with(query).retryFor(retryFor));
            isPending = false;
            id = grant.get("id");
            return grant;
        } catch (Kvorum.Failure e) {
            isPending = false;
            // With a limit, the name belongs to a semaphore.
            if (!(e instanceof RejectedException rejection) || e.status != 409 || rejection.details.containsKey("limit")) throw e;
            busy = rejection;
            id = busy.details.get("id");
            return null;
        }
    }
}
