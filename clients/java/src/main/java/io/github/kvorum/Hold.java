package io.github.kvorum;

import java.time.Duration;
import java.util.concurrent.atomic.AtomicReference;

/**
 * Renews a lock or claim until it is closed, and decides when the work must stop.
 *
 * <p>A holder that is cut off never learns of the expiry, so it has to stop by its own clock. The server counts the TTL from when
 * it receives a renewal. The holder counts from when it sent the last successful one, which is earlier.
 */
final class Hold implements AutoCloseable {
    static final String GONE = "it has expired or was deleted";

    private static final Duration RESERVE_MAX = Duration.ofSeconds(3);

    private final Transport transport;
    private final Event closing;
    private final String path;
    private final Duration period; // between renewals
    private final Duration validity; // the rest of the TTL is for the work to stop
    private final Duration renewalTimeout; // leaves time for another attempt
    private final Thread renewer = Tasks.daemon("renewals", this::keepRenewing);
    private final Event done = new Event();
    private final AtomicReference<String> loss = new AtomicReference<>(); // it is final
    private volatile long renewed;

    private Hold(Transport transport, Event closing, String path, Duration ttl, long renewed) {
        this.transport = transport;
        this.closing = closing;
        this.path = path;
        this.period = ttl.dividedBy(10);
        this.validity = ttl.minus(Timing.min(RESERVE_MAX, period.multipliedBy(3)));
        this.renewalTimeout = Timing.min(ttl.dividedBy(3), Timing.TIMEOUT);
        this.renewed = renewed;
    }

    /** Starts the renewals. granted is the earliest {@link System#nanoTime} at which the TTL may have begun. */
    static Hold start(Transport transport, Event closing, String path, Duration ttl, long granted)
            throws Kvorum.Failure, InterruptedException {
        var hold = new Hold(transport, closing, path, ttl, granted);
        if (Timing.since(granted).compareTo(ttl.dividedBy(4)) > 0) { // the request was repeated, or has moved between members
            hold.renew(new Request("PUT", path));
        }
        hold.check();
        hold.renewer.start();
        return hold;
    }

    /** Throws a LostException if the work must stop. */
    void check() {
        checkHeld();
        if (closing.isSet()) throw new LostException(path, "the client is closing");
    }

    /** Throws a LostException if another holder may have begun. A closing client still renews its holds, so that is no loss. */
    void checkHeld() {
        if (Timing.since(renewed).compareTo(validity) > 0) lose("it was not renewed in time");
        if (loss.get() != null) throw new LostException(path, loss.get());
    }

    @Override
    public void close() {
        lose("it was released");
        done.set();
        renewer.interrupt();
        Tasks.awaitEnd(renewer);
    }

    private void keepRenewing() {
        try {
            for (long sent = renewed; !done.await(period.minus(Timing.since(sent))); ) {
                sent = System.nanoTime();
                try {
                    renew(new Request("PUT", path).retryFor(Duration.ZERO).timeout(renewalTimeout));
                } catch (Kvorum.Failure e) {
                    if (e.status == 410) {
                        lose(GONE);
                        return;
                    }
                }
            }
        } catch (InterruptedException e) {
            if (!done.isSet()) lose("its renewals were interrupted");
        }
    }

    private void renew(Request request) throws Kvorum.Failure, InterruptedException {
        long sent = System.nanoTime();
        transport.send(request);
        renewed = sent;
    }

    private void lose(String cause) {
        loss.compareAndSet(null, cause);
    }
}
