package io.github.kvorum;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** Keeps the addresses of each service that was resolved. Only the first call for a service waits for a request. */
final class Resolver {
    private record Listing(List<String> addresses, long revision) {}

    private final Transport transport;
    private final Tasks tasks;
    private final Map<String, Listing> listings = new ConcurrentHashMap<>();

    Resolver(Transport transport, Tasks tasks) {
        this.transport = transport;
        this.tasks = tasks;
    }

    List<String> resolve(String service) throws Kvorum.Failure, InterruptedException {
        if (!listings.containsKey(service)) {
            tasks.checkOpen();
            if (listings.putIfAbsent(service, read(service, Map.of())) == null) {
                tasks.repeat("the instances of " + service, Duration.ofMillis(500), () -> refresh(service));
            }
        }
        return listings.get(service).addresses();
    }

    private void refresh(String service) throws Kvorum.Failure, InterruptedException {
        listings.put(service, read(service, Map.of("since", listings.get(service).revision(), "wait", Timing.TTL)));
    }

    private Listing read(String service, Map<String, ?> poll) throws Kvorum.Failure, InterruptedException {
        var request = new Request("GET", Request.pathOf("services", service)).with("format", "text").with(poll);
        var response = transport.send(request.retryFor(Timing.BRIEF_RETRY));
        return new Listing(response.body().lines().toList(), response.headers().firstValueAsLong("Kvorum-Revision").orElse(0));
    }
}
