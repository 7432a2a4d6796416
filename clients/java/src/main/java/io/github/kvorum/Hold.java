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
    private static final Duration PERIOD = Timing.TTL.dividedBy(10); // between renewals
    private static final Duration VALIDITY = Timing.TTL.minusSeconds(3); // the rest is for the work to stop
    private static final Duration RENEWAL_TIMEOUT = Timing.TTL.dividedBy(3); // leaves time for another attempt

    private final Transport transport;
    private final Event closing;
    private final String path;
    private final Event done = new Event();
    private final AtomicReference<String> loss = new AtomicReference<>(); // it is final
    private volatile long renewed;

    private Hold(Transport transport, Event closing, String path, long renewed) {
        this.transport = transport;
        this.closing = closing;
        this.path = path;
        this.renewed = renewed;
    }

    /** Starts the renewals. granted is the earliest {@link System#nanoTime} at which the TTL may have begun. */
    static Hold start(Transport transport, Event closing, String path, long granted) throws Kvorum.Failure, InterruptedException {
        var hold = new Hold(transport, closing, path, granted);
        if (Timing.since(granted).compareTo(Timing.TTL.dividedBy(4)) > 0) { // the request was repeated, or has moved between members
            hold.renew(new Request("PUT", path));
        }
        hold.check();
        Tasks.daemon("renewals", hold::keepRenewing).start();
        return hold;
    }

    /** Throws a LostException if the work must stop. */
    void check() {
        if (closing.isSet()) lose("the client is closing");
        if (Timing.since(renewed).compareTo(VALIDITY) > 0) lose("it was not renewed in time");
        if (loss.get() != null) throw new LostException("no longer holding " + path + ": " + loss.get());
    }

    @Override
    public void close() {
        done.set();
    }

    private void keepRenewing() {
        try {
            for (long sent = renewed; !done.await(PERIOD.minus(Timing.since(sent))); ) {
                sent = System.nanoTime();
                try {
                    renew(new Request("PUT", path).retryFor(Duration.ZERO).timeout(RENEWAL_TIMEOUT));
                } catch (Kvorum.Failure e) {
                    if (e.status == 410) {
                        lose("it has expired or was deleted");
                        return;
                    }
                }
            }
        } catch (InterruptedException e) {
            lose("its renewals were interrupted");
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
