package io.github.kvorum;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.http.HttpResponse;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import javax.net.ssl.SSLContext;

/**
 * A client of kvorum's HTTP API. All threads of a process can share one.
 *
 * <p>Requests are repeated for 30 s while the cluster is unavailable, and then throw an {@link UnavailableException}. Other
 * failures are a {@link RejectedException}. An interrupt cancels any call that waits. Text is UTF-8.
 *
 * <p>In a map of parameters, a {@link java.time.Duration} is a duration, and a collection repeats its parameter.
 *
 * <p>Background work runs on daemon threads of the client, and logs its failures to the {@link System.Logger}
 * {@code io.github.kvorum}.
 */
public final class Kvorum implements AutoCloseable {
    private final Tasks tasks = new Tasks();
    private final Transport transport;
    private final Resolver resolver;

    /**
     * Creates a client without a user.
     *
     * @param url the address of a local proxy, which fails over between the members
     */
    public Kvorum(String url) {
        this(url, null);
    }

    /**
     * Creates a client that logs in.
     *
     * @param url the address of a local proxy, which fails over between the members
     * @param user {@code NAME:PASSWORD}, or null
     */
    public Kvorum(String url, String user) {
        this(url, user, null);
    }

    /**
     * Creates a client with its own TLS settings.
     *
     * @param url the address of a local proxy, which fails over between the members
     * @param user {@code NAME:PASSWORD}, or null
     * @param tls for an https URL, or null for the JVM's default
     */
    public Kvorum(String url, String user, SSLContext tls) {
        transport = new Transport(url, user, tls, tasks.closing);
        resolver = new Resolver(transport, tasks);
    }

    /**
     * Sends any request. All attempts have the same idempotency key, so a put, delete, enqueue or take has one effect.
     *
     * @param method such as {@code GET}
     * @param path below {@code /api/v1/}
     * @param query the parameters
     * @param body may be empty
     * @return a successful response
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public HttpResponse<String> call(String method, String path, Map<String, ?> query, String body)
            throws Failure, InterruptedException {
        return transport.send(new Request(method, path).with(query).body(body.getBytes(UTF_8)));
    }

    /**
     * Sends any request as {@link #call(String, String, Map, String)} does, with bytes.
     *
     * @param method such as {@code GET}
     * @param path below {@code /api/v1/}
     * @param query the parameters
     * @param body may be empty
     * @return a successful response
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public HttpResponse<byte[]> call(String method, String path, Map<String, ?> query, byte[] body)
            throws Failure, InterruptedException {
        return transport.sendForBytes(new Request(method, path).with(query).body(body));
    }

    /**
     * Reads a key as text.
     *
     * @param key the key
     * @return its value, if it exists
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public Optional<String> get(String key) throws Failure, InterruptedException {
        return getBytes(key).map(value -> new String(value, UTF_8));
    }

    /**
     * Reads a key as bytes.
     *
     * @param key the key
     * @return its value, if it exists
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public Optional<byte[]> getBytes(String key) throws Failure, InterruptedException {
        try {
            return Optional.of(transport.sendForBytes(new Request("GET", "kv").with("key", key)).body());
        } catch (RejectedException e) {
            if (e.status == 404 && !e.details.isEmpty()) return Optional.empty(); // without details, the server has no such route
            throw e;
        }
    }

    /**
     * Writes text to a key.
     *
     * @param key the key
     * @param value its new value
     * @return the revision of the write
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public long put(String key, String value) throws Failure, InterruptedException {
        return put(key, value, Map.of());
    }

    /**
     * Writes bytes to a key.
     *
     * @param key the key
     * @param value its new value
     * @return the revision of the write
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public long put(String key, byte[] value) throws Failure, InterruptedException {
        return put(key, value, Map.of());
    }

    /**
     * Writes text to a key, with a TTL or a fence.
     *
     * @param key the key
     * @param value its new value
     * @param parameters as for {@link #put(String, byte[], Map)}
     * @return the revision of the write
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public long put(String key, String value, Map<String, ?> parameters) throws Failure, InterruptedException {
        return put(key, value.getBytes(UTF_8), parameters);
    }

    /**
     * Writes bytes to a key, with a TTL or a fence.
     *
     * @param key the key
     * @param value its new value
     * @param parameters either {@code ttl}, after which the key expires, or the {@code fence} of a lock. If that lock is no longer
     *     held, the write is rejected with status 412
     * @return the revision of the write
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public long put(String key, byte[] value, Map<String, ?> parameters) throws Failure, InterruptedException {
        var request = new Request("PUT", parameters.containsKey("fence") ? "fenced" : "kv").with(parameters).with("key", key);
        return Json.asLong(transport.sendForJson(request.body(value)).get("revision"));
    }

    /**
     * Deletes a key.
     *
     * @param key the key
     * @return whether it existed
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public boolean delete(String key) throws Failure, InterruptedException {
        return Json.as(Boolean.class, transport.sendForJson(new Request("DELETE", "kv").with("key", key)).get("deleted"));
    }

    /**
     * Adds a job of text.
     *
     * @param queue the name of the queue
     * @param job up to 256 KiB
     * @return the number of the job
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public long enqueue(String queue, String job) throws Failure, InterruptedException {
        return enqueue(queue, job, Map.of());
    }

    /**
     * Adds a job of bytes.
     *
     * @param queue the name of the queue
     * @param job up to 256 KiB
     * @return the number of the job
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public long enqueue(String queue, byte[] job) throws Failure, InterruptedException {
        return enqueue(queue, job, Map.of());
    }

    /**
     * Adds a job of text, with parameters.
     *
     * @param queue the name of the queue
     * @param job up to 256 KiB
     * @param parameters as for {@link #enqueue(String, byte[], Map)}
     * @return the number of the job
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public long enqueue(String queue, String job, Map<String, ?> parameters) throws Failure, InterruptedException {
        return enqueue(queue, job.getBytes(UTF_8), parameters);
    }

    /**
     * Adds a job of bytes, with parameters.
     *
     * @param queue the name of the queue
     * @param job up to 256 KiB
     * @param parameters such as the {@code delay} before a worker can take the job, the {@code attempts} after which it is dead,
     *     and an {@code id} with which the queue adds no other job for ten minutes
     * @return the number of the job
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public long enqueue(String queue, byte[] job, Map<String, ?> parameters) throws Failure, InterruptedException {
        var request = new Request("POST", Request.pathOf("queues", queue)).body(job);
        if (!parameters.containsKey("id")) { // unlike the idempotency key, an ID also recognizes a repetition after a cutover
            request.with("id", UUID.randomUUID()).with("id_ttl", Timing.RETRY.plusMinutes(1));
        }
        return Json.asLong(transport.sendForJson(request.with(parameters)).get("id"));
    }

    /**
     * Passes each version of a folder to the application until {@link #close}, and takes part in its rollouts. Returns once a
     * version is in use.
     *
     * <p>Both callbacks run on a background thread, and together must take less than 5 s. An exception from either reports a
     * failure, which ends a rollout.
     *
     * @param prefix the folder, which ends with a slash
     * @param machine the name of this process in reports. No other process may use it
     * @param cache a file of this process, from which it starts during an outage
     * @param apply puts the keys into use
     * @param health runs after each change, which may be before this method returns. It then runs every second while the change
     *     is a candidate, or until it passes
     * @throws ClosedException if the client is closed
     * @throws InterruptedException if the thread is interrupted. The client still follows the folder
     */
    public void follow(String prefix, String machine, Path cache, Apply apply, Action health) throws InterruptedException {
        new Follower(transport, tasks, prefix, machine, cache, apply, health).start();
    }

    /**
     * Keeps an instance registered until {@link #close}. Returns at once.
     *
     * @param service the name of the service
     * @param instance the ID of the instance
     * @param addr its {@code HOST:PORT}
     * @throws ClosedException if the client is closed
     */
    public void register(String service, String instance, String addr) {
        var path = Request.pathOf("services", service, instance);
        var query = Map.of("addr", addr, "ttl", Timing.TTL);
        tasks.repeat("the registration of " + path, Timing.TTL.dividedBy(3),
            () -> transport.send(new Request("PUT", path).with(query).retryFor(Timing.BRIEF_RETRY)),
            () -> transport.send(new Request("DELETE", path).asFinal()));
    }

    /**
     * Finds the healthy instances of a service. Only the first call for a service waits or fails. A thread then keeps the list
     * current until {@link #close}.
     *
     * @param service the name of the service
     * @return their addresses, or the last known ones during an outage
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public List<String> resolve(String service) throws Failure, InterruptedException {
        return resolver.resolve(service);
    }

    /**
     * Waits for a lock, and holds it while the calling thread does some work.
     *
     * @param name the name of the lock
     * @param work receives the fence, for {@link #put(String, byte[], Map)}
     * @throws Failure if a request fails
     * @throws InterruptedException if the thread is interrupted
     * @throws ClosedException if the client is closed
     * @throws Exception if the work throws it
     */
    public void lock(String name, Work work) throws Exception {
        try (var lock = new Lock(transport, tasks, name)) {
            lock.run(work);
        }
    }

    /**
     * Works on one job at a time on a background thread, until {@link #close}. Returns at once.
     *
     * <p>The job is acknowledged when the work returns. After any exception or error, the job is retried and the worker continues.
     *
     * @param queue the name of the queue
     * @param work receives the job
     * @throws ClosedException if the client is closed
     */
    public void work(String queue, Work work) {
        workBytes(queue, (job, check) -> work.run(new String(job, UTF_8), check));
    }

    /**
     * Works on jobs as {@link #work} does, with their bytes.
     *
     * @param queue the name of the queue
     * @param work receives the job
     * @throws ClosedException if the client is closed
     */
    public void workBytes(String queue, BytesWork work) {
        new Worker(transport, tasks, queue, work).start();
    }

    /**
     * Interrupts jobs through their checks, and withdraws registrations and reports. It waits up to 10 s for that.
     *
     * <p>Call it before an orderly exit, but not after a failure: a rollout treats any other exit as a crash. Afterwards, requests
     * are no longer repeated, and new locks and background work throw a {@link ClosedException}.
     */
    @Override
    public void close() {
        try {
            tasks.close();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /** A callback without arguments, such as a health check. */
    @FunctionalInterface
    public interface Action {
        /**
         * Runs the callback.
         *
         * @throws Exception to report a failure
         */
        void run() throws Exception;
    }

    /** The callback that receives a configuration. */
    @FunctionalInterface
    public interface Apply {
        /**
         * Puts a version of a folder into use.
         *
         * @param keys its content
         * @throws Exception to reject it
         */
        void accept(Folder keys) throws Exception;
    }

    /** Work under a lock or claim. */
    @FunctionalInterface
    public interface Work {
        /**
         * Does the work.
         *
         * @param input the fence of the lock, or the job
         * @param check throws a {@link LostException} when the work must stop. Call it at least every 2 s
         * @throws Exception if it fails
         */
        void run(String input, Runnable check) throws Exception;
    }

    /** Work on the bytes of a job. */
    @FunctionalInterface
    public interface BytesWork {
        /**
         * Does the work.
         *
         * @param job the job
         * @param check throws a {@link LostException} when the work must stop. Call it at least every 2 s
         * @throws Exception if it fails
         */
        void run(byte[] job, Runnable check) throws Exception;
    }

    /** A failed request. */
    public abstract static sealed class Failure extends IOException permits RejectedException, UnavailableException {
        private static final long serialVersionUID = 1;

        /** The HTTP status, or 0 if there was no response. */
        public final int status;

        Failure(int status, String message, Throwable cause) {
            super(message, cause);
            this.status = status;
        }
    }
}
