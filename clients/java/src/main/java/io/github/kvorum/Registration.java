package io.github.kvorum;

import java.time.Duration;
import java.util.Map;

/** A registered instance. If several processes of one host register it, the last one withdraws it. */
public final class Registration implements AutoCloseable {
    private static final Duration TICK = Duration.ofMillis(250); // within which a change of the health is noticed
    private static final Duration INTERVAL = Timing.TTL.dividedBy(3).minus(TICK);

    private final Transport transport;
    private final String path;
    private final String name;
    private final Map<String, ?> query;
    private final Monitor monitor; // null without a health check
    private volatile boolean isClosed;

    private final Object sending = new Object(); // guards the fields below, and keeps a heartbeat from undoing the withdrawal
    private final Participant participant = new Participant();
    private boolean mayExist; // a heartbeat was sent, and the withdrawal was not
    private long sent = System.nanoTime() - Timing.TTL.toNanos(); // the start of the last successful heartbeat
    private String failing = ""; // as that heartbeat has reported
    private boolean hasRival; // it has replaced another process's registration

    Registration(Transport transport, String service, String instance, String addr, Kvorum.RegisterOptions options) {
        Arguments.checkLabel("service", service);
        Arguments.checkLabel("instance", instance);
        Arguments.checkAddress(addr);
        this.transport = transport;
        path = Request.pathOf("services", service, instance);
        name = "the registration of " + path;
        query = Map.of("addr", addr, "ttl", Timing.TTL, "tag", options.tags, "weight", options.weight, "meta", options.meta);
        monitor = options.health == null ? null : new Monitor(options.health);
    }

    Registration start(Tasks tasks) {
        if (monitor != null) tasks.repeat("the health check of " + path, Monitor.INTERVAL, untilClosed(monitor::check));
        tasks.repeat(name, TICK, untilClosed(this::step), this::close);
        return this;
    }

    /**
     * Withdraws the instance, unless another process has registered it too. Call it before the program stops serving. A failure is
     * logged, and the instance then expires.
     */
    @Override
    public void close() {
        isClosed = true;
        boolean isInterrupted = Thread.interrupted(); // an interrupt often causes the stop
        synchronized (sending) {
            try {
                if (mayExist) transport.send(participant.sign(new Request("DELETE", path).asFinal()));
            } catch (Kvorum.Failure e) {
                Tasks.logFailure(name, e);
            } catch (InterruptedException e) {
                isInterrupted = true;
            } finally {
                mayExist = false;
                if (isInterrupted) Thread.currentThread().interrupt();
            }
        }
    }

    private Kvorum.Action untilClosed(Kvorum.Action step) {
        return () -> {
            if (isClosed) throw new Tasks.Abandoned();
            step.run();
        };
    }

    private void step() throws Kvorum.Failure, InterruptedException {
        var verdict = monitor == null ? "" : monitor.verdict();
        if (verdict == null) return; // a report of its start would take the instance of its siblings out of traffic
        synchronized (sending) {
            if (!isClosed && (verdict.isEmpty() != failing.isEmpty() || Timing.since(sent).compareTo(INTERVAL) > 0)) beat(verdict);
        }
    }

    private void beat(String verdict) throws Kvorum.Failure, InterruptedException {
        long began = System.nanoTime();
        var request = new Request("PUT", path).with(query).with(verdict.isEmpty() ? Map.of() : Map.of("failing", verdict));
        mayExist = true;
        var response = transport.send(participant.sign(request.retryFor(Timing.BRIEF_RETRY)));
        participant.remember(response);
        if (!verdict.isEmpty() && failing.isEmpty()) Tasks.warn(name + ": out of traffic: " + verdict);
        sent = began;
        failing = verdict;
        if (Json.parseObject(response.body()).get("replaced") instanceof String rival && !hasRival) {
            hasRival = true;
            Tasks.warn(name + ": replaced another process's (" + rival + "); if that still runs, give each address its own instance");
        }
    }
}
