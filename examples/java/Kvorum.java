import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.*;
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.*;

/** A client of kvorum's HTTP API, to copy into your program. Connect it to a local proxy, which fails over for it. */
final class Kvorum {
    private static final int TTL = 10; // seconds until a registration, lock or claim expires
    private static final int WAIT = 5; // seconds that a long poll waits, and therefore delays close()

    interface Action { void run() throws Exception; }

    interface Apply { void accept(Map<String, String> keys) throws Exception; }

    /** Work under a lock or claim. It receives the fence or the job, and a check; see {@link Kvorum#hold}. */
    interface Work { void run(String input, Runnable check) throws Exception; }

    /** A failed request. The status is 0 if there was no response. */
    static final class Failure extends IOException {
        private static final long serialVersionUID = 1;
        final int status;

        Failure(int status, String message) {
            super(message);
            this.status = status;
        }
    }

    private final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private final CountDownLatch closing = new CountDownLatch(1);
    private final List<Thread> threads = new CopyOnWriteArrayList<>();
    private final Map<String, List<String>> addresses = new ConcurrentHashMap<>();
    private final String url;
    private final String user;

    /** user is NAME:PASSWORD, or null. */
    Kvorum(String url, String user) {
        this.url = url;
        this.user = user;
    }

    /** Sends a request. All attempts have the same idempotency key, so a put, delete or enqueue takes effect once. */
    HttpResponse<String> call(String method, String path, Map<String, ?> query, String body) throws Exception {
        return call(method, path, query, body, 30);
    }

    private HttpResponse<String> call(String method, String path, Map<String, ?> query, String body, int retryFor) throws Exception {
        var target = new StringJoiner("&", url + "/api/v1/" + path + "?", "");
        query.forEach((name, value) -> target.add(name + "=" + encode(value)));
        int timeout = 5 + (query.get("wait") instanceof Integer wait ? wait : 0);
        var request = HttpRequest.newBuilder(URI.create(target.toString())).timeout(Duration.ofSeconds(timeout))
            .method(method, HttpRequest.BodyPublishers.ofString(body)).header("Idempotency-Key", UUID.randomUUID().toString());
        if (user != null) request.header("Authorization", "Basic " + Base64.getEncoder().encodeToString(user.getBytes(UTF_8)));
        double deadline = now() + retryFor;
        while (true) {
            Failure failure;
            try { // the request's own timeout does not cover the body of the response
                var response = http.sendAsync(request.build(), HttpResponse.BodyHandlers.ofString()).get(timeout, TimeUnit.SECONDS);
                if (response.statusCode() < 300) return response;
                failure = new Failure(response.statusCode(), path + ": " + response.body().strip());
            } catch (ExecutionException | TimeoutException e) {
                failure = new Failure(0, path + ": " + e);
            }
            if (!Set.of(0, 502, 503, 504).contains(failure.status) || now() >= deadline || await(closing, 0.5)) throw failure;
        }
    }

    private record Content(String json, String version, boolean candidate, Map<String, String> keys) {
        static Content parse(String json) {
            var fields = Json.fields(json);
            return new Content(json, fields.get("version"), "true".equals(fields.get("candidate")), Json.fields(fields.get("keys")));
        }
    }

    /**
     * Passes each version of a folder to apply, and returns once one is in use.
     * health runs every second while a candidate is in use. An exception from either function ends the rollout.
     */
    void follow(String prefix, String machine, Path cache, Apply apply, Action health) throws InterruptedException {
        var identity = Map.of("prefix", prefix, "machine", machine, "process", UUID.randomUUID().toString());
        var configured = new CountDownLatch(1);
        class Follower {
            Content good; // the last content that worked and was not a candidate
            Content seen; // the content that the next poll reports on
            Map<String, String> failure = Map.of(); // why that content is not in use

            Content poll(String parameter, Object value) throws Exception {
                var query = new HashMap<String, Object>(identity);
                query.putAll(failure);
                query.putAll(Map.of(parameter, value, "version", seen == null ? "" : seen.version));
                return Content.parse(call("POST", "folder", query, "", 0).body());
            }

            void attempt(Action action, String verdict) throws Exception {
                failure = Map.of();
                try {
                    action.run();
                    configured.countDown();
                } catch (Exception | AssertionError e) {
                    System.err.println("rejected the configuration: " + e);
                    failure = Map.of(verdict, "true", "error", "%.200s".formatted(Objects.toString(e.getMessage(), "")));
                    if (good != null) apply.accept(good.keys);
                }
            }

            void step() throws Exception {
                boolean hasCandidate = seen != null && seen.candidate;
                if (hasCandidate && failure.isEmpty()) attempt(health, "broken");
                Content content;
                try {
                    content = poll("wait", hasCandidate ? 1 : WAIT);
                } catch (Failure e) {
                    if (e.status != 409 || good == null) throw e;
                    System.err.println("keeping the configuration: " + e); // the store has lost the folder
                    content = good;
                }
                if (good != null && seen == null) {
                    seen = good; // the first poll only announces the process; the cached version reveals a lost store
                } else if (seen == null || !content.version.equals(seen.version) || (!failure.isEmpty() && !content.candidate)) {
                    seen = content;
                    attempt(() -> apply.accept(seen.keys), "failed");
                    if (!failure.isEmpty() || content.candidate) return;
                    good = content;
                    var file = Files.createTempFile(cache.toAbsolutePath().getParent(), null, null); // only its owner can read it
                    Files.move(Files.writeString(file, content.json, StandardOpenOption.SYNC), cache, StandardCopyOption.ATOMIC_MOVE);
                }
            }
        }
        var follower = new Follower();
        try {
            var cached = Content.parse(Files.readString(cache));
            apply.accept(cached.keys);
            follower.good = cached;
            configured.countDown();
        } catch (Exception | AssertionError e) {
            System.err.println("starting without a cached configuration: " + e);
        }
        repeat(follower::step, 0, () -> follower.poll("stopping", true));
        configured.await();
    }

    /** Keeps an instance registered until close(). */
    void register(String service, String instance, String addr) {
        var path = "services/" + service + "/" + instance;
        repeat(() -> call("PUT", path, Map.of("addr", addr, "ttl", TTL), ""), TTL / 3.0, () -> call("DELETE", path, Map.of(), ""));
    }

    /** Returns the addresses of the healthy instances, or the last known ones during an outage. */
    List<String> resolve(String service) throws Exception {
        try {
            addresses.put(service, call("GET", "services/" + service, Map.of("format", "text"), "", 0).body().lines().toList());
        } catch (Failure e) {
            if (!addresses.containsKey(service)) throw e;
            System.err.println("keeping the instances: " + e);
        }
        return addresses.get(service);
    }

    /** Waits for a lock, and holds it during the work. */
    void lock(String name, Work work) throws Exception {
        var path = "locks/" + encode(name);
        var ticket = UUID.randomUUID(); // keeps our place in line
        Map<String, String> grant = null;
        while (grant == null) {
            try {
                grant = Json.fields(call("POST", path, Map.of("ticket", ticket, "ttl", TTL, "wait", WAIT), "").body());
            } catch (Failure e) {
                if (e.status != 409 || await(closing, 0.5)) throw e;
            }
        }
        var holder = path + "/" + grant.get("id");
        try {
            hold(holder, grant.get("fence"), work);
        } finally {
            succeeds(() -> call("DELETE", holder, Map.of(), "")); // otherwise the lock expires
        }
    }

    /** Runs the work for each job. After an exception, the job is retried. */
    void work(String queue, Work work) {
        repeat(() -> {
            var job = call("POST", "queues/" + queue + "/take", Map.of("ttl", TTL, "wait", WAIT), "");
            var receipt = job.headers().firstValue("Kvorum-Receipt");
            if (receipt.isEmpty()) return;
            var claim = "queues/" + queue + "/claims/" + receipt.get();
            try {
                hold(claim, job.body(), work);
            } catch (Exception | AssertionError e) {
                System.err.println("the job failed: " + e);
                call("POST", claim + "/release", Map.of("error", "%.200s".formatted(e), "interrupted", isClosing()), "");
                return;
            }
            call("DELETE", claim, Map.of(), "");
        }, 0, () -> {});
    }

    /** Interrupts jobs, and withdraws registrations and reports. A rollout treats any other exit as a crash. */
    void close() {
        closing.countDown();
        for (var thread : threads) succeeds(thread::join);
    }

    /**
     * Renews a lock or claim during the work, and gives it a check that throws when it must stop.
     *
     * <p>A holder that is cut off never learns of the expiry, so the check uses the local clock. It fails 3 s before the
     * TTL can end, counted from when the last successful renewal was sent. Call it at least every 2 s.
     */
    private void hold(String path, String input, Work work) throws Exception {
        var renewed = new AtomicReference<>(now());
        var gone = new AtomicBoolean();
        var done = new CountDownLatch(1);
        call("PUT", path, Map.of(), "");
        start(() -> {
            while (!gone.get() && !await(done, TTL / 10.0)) {
                double sent = now();
                try {
                    call("PUT", path, Map.of(), "", 0);
                    renewed.set(sent);
                } catch (Failure e) {
                    gone.set(e.status == 410);
                }
            }
        });
        try {
            work.run(input, () -> {
                if (gone.get() || isClosing() || now() - renewed.get() > TTL - 3) {
                    throw new IllegalStateException("no longer holding " + path);
                }
            });
        } finally {
            done.countDown();
        }
    }

    /** Repeats step in the background until close(). It runs last afterwards, so that no step can undo it. */
    private void repeat(Action step, double pause, Action last) {
        threads.add(start(() -> {
            while (!isClosing()) await(closing, succeeds(step) ? pause : 1);
            last.run();
        }));
    }

    private static Thread start(Action action) {
        var thread = new Thread(() -> succeeds(action));
        thread.setDaemon(true);
        thread.start();
        return thread;
    }

    /** Runs an action, and logs its exception. */
    private static boolean succeeds(Action action) {
        try {
            action.run();
            return true;
        } catch (Exception e) {
            System.err.println(e);
            return false;
        }
    }

    private static boolean await(CountDownLatch event, double seconds) throws InterruptedException {
        return event.await((long) (seconds * 1000), TimeUnit.MILLISECONDS);
    }

    private boolean isClosing() { return closing.getCount() == 0; }

    private static double now() { return System.nanoTime() / 1e9; }

    private static String encode(Object value) { return URLEncoder.encode(value.toString(), UTF_8).replace("+", "%20"); }
}
