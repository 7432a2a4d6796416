package io.github.kvorum;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;

/** Keeps the addresses of each selection that was resolved. Only the first call for one waits for a request. */
final class Resolver {
    /** The instances of a service that have all the tags. */
    private record Selection(String service, Set<String> tags) {}

    private record Listing(List<String> addresses, long revision) {}

    private final Transport transport;
    private final Tasks tasks;
    private final Map<Selection, Listing> listings = new ConcurrentHashMap<>();

    Resolver(Transport transport, Tasks tasks) {
        this.transport = transport;
        this.tasks = tasks;
    }

    List<String> resolve(String service, List<String> tags) throws Kvorum.Failure, InterruptedException {
        var selection = new Selection(Arguments.present("service", service), new TreeSet<>(tags));
        if (!listings.containsKey(selection)) {
            tasks.checkOpen();
            if (listings.putIfAbsent(selection, read(selection, Map.of())) == null) {
                tasks.repeat("the instances of " + service, Duration.ofMillis(500), () -> refresh(selection));
            }
        }
        return listings.get(selection).addresses();
    }

    private void refresh(Selection selection) throws Kvorum.Failure, InterruptedException {
        listings.put(selection, read(selection, Map.of("since", listings.get(selection).revision(), "wait", Timing.TTL)));
    }

    private Listing read(Selection selection, Map<String, ?> poll) throws Kvorum.Failure, InterruptedException {
        var request = new Request("GET", Request.pathOf("services", selection.service())).with("format", "text");
        var response = transport.send(request.with("tag", selection.tags()).with(poll).retryFor(Timing.BRIEF_RETRY));
        return new Listing(response.body().lines().toList(), response.headers().firstValueAsLong("Kvorum-Revision").orElse(0));
    }
}
