package io.github.kvorum;

import java.time.Duration;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.TimeUnit;

/** One place in the line for a lock. Closing it releases the lock, or leaves the line. */
final class Lock implements AutoCloseable {
    private static final Duration INTERVAL = Duration.ofMillis(500); // the least time between two requests for the lock
    private static final Duration CHECK_INTERVAL = Duration.ofMillis(100); // during the rest of a minimum hold

    private final Transport transport;
    private final Tasks tasks;
    private final String path;
    private final String value; // null unless it is a candidate of an election
    private final Kvorum.LockOptions options;
    private final String ticket = UUID.randomUUID().toString(); // keeps our place in line between requests
    private boolean isPending; // a request has no response, and may have created the entry
    private Object id; // null until a response has named it
    private RejectedException busy; // the last response, if it was not a grant
    private long unanswered; // when the first request after the last response was sent

    Lock(Transport transport, Tasks tasks, String name, String value, Kvorum.LockOptions options) {
        Arguments.checkLock(name);
        this.transport = transport;
        this.tasks = tasks;
        this.path = Request.pathOf("locks", name);
        this.value = value;
        this.options = Arguments.present("options", options);
    }

    /**
     * Waits for the lock, and renews it during the work and the minimum hold. If the lock was lost, and the work has succeeded, it throws a
     * LostException.
     */
    void run(Kvorum.Work work) throws Exception {
        Arguments.present("work", work);
        var grant = acquire();
        tasks.checkOpen();
        long waitedMillis = grant.containsKey("waited_ms") ? Json.asLong(grant.get("waited_ms")) : 0;
        long granted = unanswered + TimeUnit.MILLISECONDS.toNanos(waitedMillis);
        var holder = path + "/" + id;
        try (var hold = Hold.start(transport, tasks.closing, holder, options.ttl, granted)) {
            long began = System.nanoTime();
            try {
                work.run(Json.as(String.class, grant.get("fence")), hold::check);
            } catch (Throwable e) {
                if (!(e instanceof InterruptedException)) keep(hold, began); // failed work has run too
                throw e;
            }
            keep(hold, began);
            hold.checkHeld();
        }
        if (leave()) throw new LostException(holder, Hold.GONE);
    }

    /** Waits for the end of the minimum hold, unless the lock is lost, the client closes, or the thread is interrupted. */
    private void keep(Hold hold, long began) {
        try {
            for (Duration rest; !(rest = options.minHold.minus(Timing.since(began))).isNegative(); ) {
                hold.check();
                tasks.closing.await(Timing.min(rest, CHECK_INTERVAL));
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } catch (LostException e) {
            // A loss is final, so the caller finds it too.
        }
    }

    /**
     * Returns the grant. The transport would repeat a request with its original wait, and so exceed the limit. So this loop repeats it.
     *
     * <p>A waiter outlasts an outage, and joins the end of the line if it has lost its place. But a lock fails if the cluster is
     * unavailable from the start, so that the runs of a cron job do not pile up. A candidate of an election waits even then.
     */
    private Map<String, Object> acquire() throws Kvorum.Failure, InterruptedException {
        long began = System.nanoTime();
        while (true) {
            tasks.checkOpen();
            long sent = System.nanoTime();
            if (!isPending) unanswered = sent;
            Duration left;
            try {
                var wait = Timing.min(waitLeft(began), Timing.WAIT);
                var grant = send(entering(wait).retryFor(Duration.ZERO).abortable(!wait.isZero()));
                if (grant != null) return grant;
                left = waitLeft(began);
                if (left.isZero()) throw busy.status == 409 ? new BusyException(busy) : busy;
            } catch (UnavailableException e) {
                var outage = Timing.since(unanswered);
                boolean isPatient = value != null || busy != null;
                left = Timing.max(waitLeft(began), Timing.BRIEF_RETRY.minus(outage));
                if (!isPatient) left = Timing.min(left, Timing.RETRY.minus(outage));
                if (left.isZero() || left.isNegative()) {
                    forget(); // an attempt to leave the line would exceed the limit
                    throw e;
                }
                if (isPatient && sent == unanswered) Tasks.logFailure("still waiting for a lock", e);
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
            if (isPending) send(entering(Duration.ZERO).asFinal());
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

    private Request entering(Duration wait) {
        var query = Map.of("ticket", ticket, "ttl", options.ttl, "wait", wait, "owner", ThisProcess.NAME);
        var request = new Request("POST", path).with(query);
        return value == null ? request : request.with("value", value);
    }

    /** Returns the grant, or null if others hold the lock, or the place in line was lost. */
    private Map<String, Object> send(Request entering) throws Kvorum.Failure, InterruptedException {
        isPending = true;
        try {
            var grant = transport.sendForJson(entering);
            isPending = false;
            id = grant.get("id");
            return grant;
        } catch (RejectedException e) {
            isPending = false;
            // Status 410 means that the place in line was lost. With a limit, the name belongs to a semaphore.
            if ((e.status != 409 && e.status != 410) || e.details.containsKey("limit")) throw e;
            busy = e;
            id = busy.details.get("id");
            return null;
        }
    }
}
