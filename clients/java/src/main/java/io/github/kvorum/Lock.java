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
    private boolean isPending; // a request has no response, and may have created the entry
    private Object id; // null until a response has named it
    private RejectedException busy; // the last response, if others hold the lock
    private long unanswered; // when the first request after the last response was sent

    Lock(Transport transport, Tasks tasks, String name, Kvorum.LockOptions options) {
        this.transport = transport;
        this.tasks = tasks;
        this.path = Request.pathOf("locks", name);
        this.options = options;
    }

    /** Waits for the lock, and renews it during the work. If the lock was lost, and the work has succeeded, it throws a LostException. */
    void run(Kvorum.Work work) throws Exception {
        var grant = acquire();
        tasks.checkOpen();
        long waitedMillis = grant.containsKey("waited_ms") ? Json.asLong(grant.get("waited_ms")) : 0;
        long granted = unanswered + TimeUnit.MILLISECONDS.toNanos(waitedMillis);
        var holder = path + "/" + id;
        try (var hold = Hold.start(transport, tasks.closing, holder, options.ttl, granted)) {
            work.run(Json.as(String.class, grant.get("fence")), hold::check);
            hold.checkHeld();
        }
        if (leave()) throw new LostException(holder, Hold.GONE);
    }

    /** Returns the grant. The transport would repeat a request with its original wait, and so exceed the limit. So this loop repeats it. */
    private Map<String, Object> acquire() throws Kvorum.Failure, InterruptedException {
        long began = System.nanoTime();
        while (true) {
            tasks.checkOpen();
            long sent = System.nanoTime();
            if (!isPending) unanswered = sent;
            Duration left;
            try {
                var grant = request(Timing.min(waitLeft(began), Timing.WAIT));
                if (grant != null) return grant;
                left = waitLeft(began);
                if (left.isZero()) throw new BusyException(busy);
            } catch (UnavailableException e) {
                var outage = Timing.since(unanswered);
                left = Timing.min(Timing.max(waitLeft(began), Timing.BRIEF_RETRY.minus(outage)), Timing.RETRY.minus(outage));
                if (left.isZero() || left.isNegative()) {
                    forget(); // an attempt to leave the line would exceed the limit
                    throw e;
                }
            }
            tasks.closing.await(Timing.min(INTERVAL.minus(Timing.since(sent)), left));
        }
    }

    @Override
    public void close() {
        leave();
    }

    /**
     * Removes the entry, and returns whether it had already ended. An entry that remains delays the other waiters until it expires,
     * so this also works on an interrupted thread.
     */
    private boolean leave() {
        boolean interrupted = Thread.interrupted();
        try {
            if (isPending) request(Duration.ZERO);
            if (id != null) transport.send(new Request("DELETE", path + "/" + id).asWrite().asFinal());
        } catch (InterruptedException e) {
            interrupted = true;
        } catch (RejectedException e) {
            return e.status == 410; // so no earlier attempt has removed it
        } catch (Kvorum.Failure e) {
            // The entry will expire.
        } finally {
            forget();
            if (interrupted) Thread.currentThread().interrupt();
        }
        return false;
    }

    private void forget() {
        isPending = false;
        id = null;
    }

    private Duration waitLeft(long began) {
        return Timing.max(options.maxWait.minus(Timing.since(began)), Duration.ZERO);
    }

    /** Returns the grant, or null if others hold the lock. */
    private Map<String, Object> request(Duration wait) throws Kvorum.Failure, InterruptedException {
        isPending = true;
        try {
            var query = Map.of("ticket", ticket, "ttl", options.ttl, "wait", wait, "owner", ThisProcess.NAME);
            var grant = transport.sendForJson(new Request("POST", path).with(query).retryFor(Duration.ZERO));
            isPending = false;
            id = grant.get("id");
            return grant;
        } catch (RejectedException e) {
            isPending = false;
            if (e.status != 409 || e.details.containsKey("limit")) throw e; // with a limit, the name belongs to a semaphore
            busy = e;
            id = busy.details.get("id");
            return null;
        }
    }
}
