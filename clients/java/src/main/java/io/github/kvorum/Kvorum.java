package io.github.kvorum;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.http.HttpResponse;
import java.nio.file.Path;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Future;
import javax.net.ssl.SSLContext;

/**
 * A client of kvorum's HTTP API. All threads of a process can share one.
 *
 * <p>Requests are repeated for 30 s while the cluster is unavailable, and then throw an {@link UnavailableException}. Other
 * failures are a {@link RejectedException}. An interrupt cancels any call that waits, and a write then gets no further attempt.
 *
 * <p>Text is UTF-8. A call that would return other bytes as text throws an {@link IllegalArgumentException}, and such a job fails.
 * Use {@link #getBytes} and {@link #workBytes(String, BytesWork)} for those.
 *
 * <p>In a map of parameters, a {@link Duration} is a duration, and a collection repeats its parameter.
 *
 * <p>Background work runs on daemon threads of the client, and logs its failures to the {@link System.Logger}
 * {@code io.github.kvorum}. It repeats a request that the server rejects, and logs an error. Invalid arguments of {@code follow},
 * {@code register}, {@code lock} and {@code work} are an {@link IllegalArgumentException} of the call.
 *
 * <p>If a lambda that is passed to a method of the client returns a future, the client awaits it. A lambda
 * that only calls a void method therefore needs braces. A variable of a type without a result, such as {@link Work}, cannot return
 * a future, so declare it as {@link Work.Returning}, for example.
 */
public final class Kvorum implements AutoCloseable {
    private final Tasks tasks = new Tasks();
    private final Transport transport;
    private final Resolver resolver;
    private final List<Worker> workers = new CopyOnWriteArrayList<>();
    private final List<Registration> registrations = new CopyOnWriteArrayList<>();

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
        return transport.send(new Request(method, path).asWrite().with(query).body(body.getBytes(UTF_8)));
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
        return transport.sendForBytes(new Request(method, path).asWrite().with(query).body(body));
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
        return getBytes(key).map(value -> Text.require(value, "the value of " + key, "getBytes"));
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
        return entry(key).map(Entry::bytes);
    }

    /**
     * Reads a key with its revision, for a compare-and-swap.
     *
     * @param key the key
     * @return its entry, if it exists
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public Optional<Entry> entry(String key) throws Failure, InterruptedException {
        try {
            var response = transport.sendForBytes(new Request("GET", "kv").with("key", key));
            return Optional.of(new Entry(response.body(), response.headers().firstValueAsLong("Kvorum-Revision").orElse(0)));
        } catch (RejectedException e) {
            if (e.isAbsence()) return Optional.empty();
            throw e;
        }
    }

    /**
     * Reads a folder at one revision.
     *
     * @param prefix the folder, which ends with a slash
     * @return its keys
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public Folder getFolder(String prefix) throws Failure, InterruptedException {
        Arguments.checkFolder(prefix);
        return new Folder(transport.sendForJson(new Request("GET", "folder").with("prefix", prefix)));
    }

    /**
     * Passes a folder to a callback, now and after its changes, until {@link #close}. It needs only the permission to read the folder.
     *
     * <p>The first call runs on this thread, which waits for it during an outage. Later calls run on a background thread, and are repeated
     * every 5 s while they fail. Several changes may arrive in one call. Unlike {@code follow}, it has no cache, and receives a release
     * only after its rollout.
     *
     * @param prefix the folder, which ends with a slash
     * @param apply receives the keys
     * @throws RejectedException if the server rejects the first read
     * @throws InterruptedException if the thread is interrupted
     * @throws ClosedException if the client is closed
     * @throws Exception if the first call of apply throws it
     */
    public void subscribe(String prefix, Apply apply) throws Exception {
        new Subscriber(transport, tasks, prefix, apply).start();
    }

    /**
     * Subscribes as {@link #subscribe(String, Apply)} does, and awaits a future that the callback returns.
     *
     * @param prefix the folder, which ends with a slash
     * @param apply receives the keys
     * @throws Exception as for {@link #subscribe(String, Apply)}, or if the first future fails with it
     */
    public void subscribe(String prefix, Apply.Returning apply) throws Exception {
        subscribe(prefix, (Apply) apply);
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
        return Json.asLong(write(putRequest(key, value, parameters)).get("revision"));
    }

    /**
     * Writes text to a key if that has a revision.
     *
     * @param key the key
     * @param value its new value
     * @param revision that of an {@link Entry}, or 0 if the key must not exist
     * @return the revision of the write
     * @throws ConflictException if the key has another revision
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public long putIf(String key, String value, long revision) throws Failure, InterruptedException {
        return putIf(key, value, revision, Map.of());
    }

    /**
     * Writes bytes to a key if that has a revision.
     *
     * @param key the key
     * @param value its new value
     * @param revision that of an {@link Entry}, or 0 if the key must not exist
     * @return the revision of the write
     * @throws ConflictException if the key has another revision
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public long putIf(String key, byte[] value, long revision) throws Failure, InterruptedException {
        return putIf(key, value, revision, Map.of());
    }

    /**
     * Writes text to a key if that has a revision, with a TTL or a fence.
     *
     * @param key the key
     * @param value its new value
     * @param revision that of an {@link Entry}, or 0 if the key must not exist
     * @param parameters as for {@link #put(String, byte[], Map)}. With a fence, a conflict is a plain {@link RejectedException}
     * @return the revision of the write
     * @throws ConflictException if the key has another revision
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public long putIf(String key, String value, long revision, Map<String, ?> parameters) throws Failure, InterruptedException {
        return putIf(key, value.getBytes(UTF_8), revision, parameters);
    }

    /**
     * Writes bytes to a key if that has a revision, with a TTL or a fence.
     *
     * @param key the key
     * @param value its new value
     * @param revision that of an {@link Entry}, or 0 if the key must not exist
     * @param parameters as for {@link #put(String, byte[], Map)}. With a fence, a conflict is a plain {@link RejectedException}
     * @return the revision of the write
     * @throws ConflictException if the key has another revision
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public long putIf(String key, byte[] value, long revision, Map<String, ?> parameters) throws Failure, InterruptedException {
        return Json.asLong(write(putRequest(key, value, parameters).ifRevision(revision)).get("revision"));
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
        return Json.as(Boolean.class, write(new Request("DELETE", "kv").with("key", key)).get("deleted"));
    }

    /**
     * Deletes a key if it has a revision.
     *
     * @param key the key
     * @param revision that of an {@link Entry}, or 0 if the key must not exist
     * @return whether it existed
     * @throws ConflictException if the key has another revision
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public boolean deleteIf(String key, long revision) throws Failure, InterruptedException {
        return Json.as(Boolean.class, write(new Request("DELETE", "kv").with("key", key).ifRevision(revision)).get("deleted"));
    }

    private static Request putRequest(String key, byte[] value, Map<String, ?> parameters) {
        return new Request("PUT", parameters.containsKey("fence") ? "fenced" : "kv").with(parameters).with("key", key).body(value);
    }

    private Map<String, Object> write(Request request) throws Failure, InterruptedException {
        try {
            return transport.sendForJson(request.asWrite());
        } catch (RejectedException e) {
            // With a fence, the lock may be lost. A loop that retries after a conflict would then never end.
            throw e.status == 412 && request.path.equals("kv") ? new ConflictException(e) : e;
        }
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
        var request = new Request("POST", Request.pathOf("queues", queue)).asWrite().body(job);
        if (!parameters.containsKey("id")) { // unlike the idempotency key, an ID also recognizes a repetition after a cutover
            request.with("id", UUID.randomUUID()).with("id_ttl", Timing.RETRY.plusMinutes(1));
        }
        return Json.asLong(transport.sendForJson(request.with(parameters)).get("id"));
    }

    /**
     * Adds any number of jobs in their order, many in each request. The call is not atomic.
     *
     * @param queue the name of the queue
     * @param jobs the jobs
     * @return a result for each job
     * @throws EnqueueException if any job is refused or uncertain. Its results say which
     * @throws InterruptedException if the thread is interrupted
     */
    public List<Enqueued> enqueueAll(String queue, List<Job> jobs) throws EnqueueException, InterruptedException {
        return new Batch(transport, queue, jobs).send();
    }

    /**
     * Deletes a waiting or delayed job.
     *
     * @param queue the name of the queue
     * @param number the result of {@link #enqueue(String, String)}
     * @return false if there is no such job, as after it has finished
     * @throws RejectedException with status 409 if a worker has claimed the job, or if it is dead
     * @throws Failure if the request fails. After an {@link UnavailableException}, the job may have been canceled
     * @throws InterruptedException if the thread is interrupted
     */
    public boolean cancelJob(String queue, long number) throws Failure, InterruptedException {
        Arguments.checkQueue(queue);
        try {
            transport.send(new Request("DELETE", Request.pathOf("queues", queue, "jobs", Long.toString(number))).asWrite());
            return true;
        } catch (RejectedException e) {
            if (e.isAbsence()) return false;
            throw e;
        }
    }

    /**
     * Passes each version of a folder to the application until {@link #close}, and takes part in its rollouts. Returns once a
     * version is in use.
     *
     * <p>Both callbacks run on a background thread, and together must take less than 5 s. An exception from either reports a
     * failure, which ends a rollout.
     *
     * @param prefix the folder, which ends with a slash
     * @param machine the name in reports. The processes of one host may share it, and then appear as one machine
     * @param cache a file from which the process starts if the cluster is unavailable for 2 s. Those processes may share it too
     * @param apply puts the keys into use
     * @param health runs after each change, which may be before this method returns. It then runs every second while the change
     *     is a candidate, or until it passes
     * @throws ClosedException if the client is closed
     * @throws InterruptedException if the thread is interrupted. The client still follows the folder
     */
    public void follow(String prefix, String machine, Path cache, Apply apply, Action health) throws InterruptedException {
        follow(prefix, machine, cache, List.of(), apply, health);
    }

    /**
     * Follows a folder as {@link #follow(String, String, Path, Apply, Action)} does, with a health check that has a result.
     *
     * @param prefix the folder, which ends with a slash
     * @param machine the name in reports
     * @param cache a file from which the process starts during an outage
     * @param apply puts the keys into use
     * @param health fails if it throws or returns false
     * @throws InterruptedException if the thread is interrupted. The client still follows the folder
     */
    public void follow(String prefix, String machine, Path cache, Apply apply, Health health) throws InterruptedException {
        follow(prefix, machine, cache, List.of(), apply, health);
    }

    /**
     * Follows a folder as {@link #follow(String, String, Path, Apply, Action)} does, with tags.
     *
     * @param prefix the folder, which ends with a slash
     * @param machine the name in reports
     * @param cache a file from which the process starts during an outage
     * @param tags by which a stage of a rollout can select the machine
     * @param apply puts the keys into use
     * @param health fails if it throws
     * @throws InterruptedException if the thread is interrupted. The client still follows the folder
     */
    public void follow(String prefix, String machine, Path cache, Collection<String> tags, Apply apply, Action health)
            throws InterruptedException {
        Arguments.present("health check", health);
        follow(prefix, machine, cache, tags, apply, () -> {
            health.run();
            return true;
        });
    }

    /**
     * Follows a folder as {@link #follow(String, String, Path, Apply, Health)} does, with tags.
     *
     * @param prefix the folder, which ends with a slash
     * @param machine the name in reports
     * @param cache a file from which the process starts during an outage
     * @param tags by which a stage of a rollout can select the machine
     * @param apply puts the keys into use
     * @param health fails if it throws or returns false
     * @throws InterruptedException if the thread is interrupted. The client still follows the folder
     */
    public void follow(String prefix, String machine, Path cache, Collection<String> tags, Apply apply, Health health)
            throws InterruptedException {
        new Follower(transport, tasks, prefix, machine, cache, tags, apply, health).start();
    }

    /**
     * Follows a folder as {@link #follow(String, String, Path, Apply, Action)} does, and awaits a future that apply returns.
     *
     * @param prefix the folder, which ends with a slash
     * @param machine the name in reports
     * @param cache a file from which the process starts during an outage
     * @param apply puts the keys into use
     * @param health fails if it throws
     * @throws InterruptedException if the thread is interrupted. The client still follows the folder
     */
    public void follow(String prefix, String machine, Path cache, Apply.Returning apply, Action health) throws InterruptedException {
        follow(prefix, machine, cache, (Apply) apply, health);
    }

    /**
     * Follows a folder as {@link #follow(String, String, Path, Apply, Health)} does, and awaits a future that apply returns.
     *
     * @param prefix the folder, which ends with a slash
     * @param machine the name in reports
     * @param cache a file from which the process starts during an outage
     * @param apply puts the keys into use
     * @param health fails if it throws or returns false
     * @throws InterruptedException if the thread is interrupted. The client still follows the folder
     */
    public void follow(String prefix, String machine, Path cache, Apply.Returning apply, Health health) throws InterruptedException {
        follow(prefix, machine, cache, (Apply) apply, health);
    }

    /**
     * Follows a folder as {@link #follow(String, String, Path, Collection, Apply, Action)} does, and awaits a future that apply returns.
     *
     * @param prefix the folder, which ends with a slash
     * @param machine the name in reports
     * @param cache a file from which the process starts during an outage
     * @param tags by which a stage of a rollout can select the machine
     * @param apply puts the keys into use
     * @param health fails if it throws
     * @throws InterruptedException if the thread is interrupted. The client still follows the folder
     */
    public void follow(String prefix, String machine, Path cache, Collection<String> tags, Apply.Returning apply, Action health)
            throws InterruptedException {
        follow(prefix, machine, cache, tags, (Apply) apply, health);
    }

    /**
     * Follows a folder as {@link #follow(String, String, Path, Collection, Apply, Health)} does, and awaits a future that apply returns.
     *
     * @param prefix the folder, which ends with a slash
     * @param machine the name in reports
     * @param cache a file from which the process starts during an outage
     * @param tags by which a stage of a rollout can select the machine
     * @param apply puts the keys into use
     * @param health fails if it throws or returns false
     * @throws InterruptedException if the thread is interrupted. The client still follows the folder
     */
    public void follow(String prefix, String machine, Path cache, Collection<String> tags, Apply.Returning apply, Health health)
            throws InterruptedException {
        follow(prefix, machine, cache, tags, (Apply) apply, health);
    }

    /**
     * Keeps an instance registered until {@link #close}. Returns at once. If several processes of one host register it, the last
     * one withdraws it.
     *
     * @param service the name of the service
     * @param instance the ID of the instance
     * @param addr its {@code HOST:PORT}
     * @throws ClosedException if the client is closed
     */
    public void register(String service, String instance, String addr) {
        register(service, instance, addr, List.of());
    }

    /**
     * Keeps an instance registered as {@link #register(String, String, String)} does, with tags.
     *
     * @param service the name of the service
     * @param instance the ID of the instance
     * @param addr its {@code HOST:PORT}
     * @param tags its tags
     */
    public void register(String service, String instance, String addr, Collection<String> tags) {
        register(service, instance, addr, new RegisterOptions().tags(tags));
    }

    /**
     * Keeps an instance registered as {@link #register(String, String, String)} does, until the result or the client is closed.
     *
     * @param service the name of the service
     * @param instance the ID of the instance
     * @param addr its {@code HOST:PORT}
     * @param options its tags, weight, metadata and health check
     * @return the registration, which can withdraw this instance alone
     */
    public Registration register(String service, String instance, String addr, RegisterOptions options) {
        var registration = new Registration(transport, service, instance, addr, Arguments.present("options", options)).start(tasks);
        registrations.add(registration);
        return registration;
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
        return resolve(service, List.of());
    }

    /**
     * Finds the healthy instances that have all of some tags, as {@link #resolve(String)} does. Each set of tags has its own list.
     *
     * @param service the name of the service
     * @param tags the tags
     * @return their addresses, or the last known ones during an outage
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public List<String> resolve(String service, Collection<String> tags) throws Failure, InterruptedException {
        return resolver.resolve(service, Arguments.instanceTags(tags));
    }

    /**
     * Waits for a lock, and holds it while the calling thread does some work. A lock is not reentrant: a nested call waits for the
     * outer one.
     *
     * @param name the name of the lock
     * @param work receives the fence, for {@link #put(String, byte[], Map)}
     * @throws Failure if a request fails
     * @throws InterruptedException if the thread is interrupted
     * @throws ClosedException if the client is closed
     * @throws LostException if the lock was lost during the work, even if that has succeeded
     * @throws Exception if the work throws it
     */
    public void lock(String name, Work work) throws Exception {
        lock(name, new LockOptions(), work);
    }

    /**
     * Holds a lock as {@link #lock(String, Work)} does, until a future that the work returns has ended.
     *
     * @param name the name of the lock
     * @param work receives the fence
     * @throws Exception as for {@link #lock(String, Work)}, or if the future fails with it
     */
    public void lock(String name, Work.Returning work) throws Exception {
        lock(name, (Work) work);
    }

    /**
     * Holds a lock as {@link #lock(String, Work)} does, with a TTL, a limit on the wait, or a minimum hold.
     *
     * @param name the name of the lock
     * @param options such as {@code new LockOptions().maxWait(Duration.ZERO)}
     * @param work receives the fence
     * @throws BusyException if others hold the lock for the whole wait
     * @throws Exception as for {@link #lock(String, Work)}
     */
    public void lock(String name, LockOptions options, Work work) throws Exception {
        try (var lock = new Lock(transport, tasks, name, null, options)) {
            lock.run(work);
        }
    }

    /**
     * Holds a lock as {@link #lock(String, LockOptions, Work)} does, until a future that the work returns has ended.
     *
     * @param name the name of the lock
     * @param options such as {@code new LockOptions().maxWait(Duration.ZERO)}
     * @param work receives the fence
     * @throws Exception as for {@link #lock(String, LockOptions, Work)}, or if the future fails with it
     */
    public void lock(String name, LockOptions options, Work.Returning work) throws Exception {
        lock(name, options, (Work) work);
    }

    /**
     * Waits for the leadership of an election, and resigns after some work. It is a {@link #lock(String, Work) lock} with a value. It also
     * waits for a cluster that is unavailable from the start.
     *
     * @param name the name of the election
     * @param value what {@link #leader} returns to others, such as an address
     * @param work receives the fence
     * @throws Exception as for {@link #lock(String, Work)}
     */
    public void campaign(String name, String value, Work work) throws Exception {
        campaign(name, value, new LockOptions(), work);
    }

    /**
     * Leads as {@link #campaign(String, String, Work)} does, until a future that the work returns has ended.
     *
     * @param name the name of the election
     * @param value what {@link #leader} returns to others
     * @param work receives the fence
     * @throws Exception as for {@link #lock(String, Work)}, or if the future fails with it
     */
    public void campaign(String name, String value, Work.Returning work) throws Exception {
        campaign(name, value, (Work) work);
    }

    /**
     * Leads as {@link #campaign(String, String, Work)} does, with options.
     *
     * @param name the name of the election
     * @param value what {@link #leader} returns to others
     * @param options as for a lock
     * @param work receives the fence
     * @throws Exception as for {@link #lock(String, LockOptions, Work)}
     */
    public void campaign(String name, String value, LockOptions options, Work work) throws Exception {
        try (var lock = new Lock(transport, tasks, name, Arguments.present("value", value), options)) {
            lock.run(work);
        }
    }

    /**
     * Leads as {@link #campaign(String, String, LockOptions, Work)} does, until a future that the work returns has ended.
     *
     * @param name the name of the election
     * @param value what {@link #leader} returns to others
     * @param options as for a lock
     * @param work receives the fence
     * @throws Exception as for {@link #lock(String, LockOptions, Work)}, or if the future fails with it
     */
    public void campaign(String name, String value, LockOptions options, Work.Returning work) throws Exception {
        campaign(name, value, options, (Work) work);
    }

    /**
     * Reads the leader of an election.
     *
     * @param name the name of the election
     * @return the value of its leader, if it has one
     * @throws Failure if the request fails
     * @throws InterruptedException if the thread is interrupted
     */
    public Optional<String> leader(String name) throws Failure, InterruptedException {
        return Election.readLeader(transport, name);
    }

    /**
     * Works on one job at a time on a background thread, until {@link #close}. Returns at once.
     *
     * <p>The job is acknowledged when the work returns. After any exception or error, the job is retried and the worker continues.
     * It pauses between jobs while they keep failing and other workers succeed. A {@link PermanentException} makes the job dead at
     * once, and a {@link RetryException} sets the delay of the retry.
     *
     * @param queue the name of the queue
     * @param work receives the job
     * @throws ClosedException if the client is closed
     */
    public void work(String queue, Work work) {
        work(queue, Timing.TTL, Arguments.present("handler", work)::run);
    }

    /**
     * Works on jobs as {@link #work(String, Work)} does, and awaits a future that the work returns.
     *
     * @param queue the name of the queue
     * @param work receives the job
     */
    public void work(String queue, Work.Returning work) {
        work(queue, (Work) work);
    }

    /**
     * Works on jobs as {@link #work(String, Work)} does, with a TTL, and with the number and attempt of each job.
     *
     * @param queue the name of the queue
     * @param ttl the whole seconds, from 2 to 86400, after which the job of a lost worker is delivered again
     * @param handler receives the job
     */
    public void work(String queue, Duration ttl, Handler<String> handler) {
        work(queue, new WorkOptions().ttl(ttl), handler);
    }

    /**
     * Works on jobs as {@link #work(String, Duration, Handler)} does, and awaits a future that the handler returns.
     *
     * @param queue the name of the queue
     * @param ttl the whole seconds, from 2 to 86400, after which the job of a lost worker is delivered again
     * @param handler receives the job
     */
    public void work(String queue, Duration ttl, Handler.Returning<String> handler) {
        work(queue, ttl, (Handler<String>) handler);
    }

    /**
     * Works on jobs as {@link #work(String, Duration, Handler)} does, with options.
     *
     * @param queue the name of the queue
     * @param options such as {@code new WorkOptions().timeout(Duration.ofMinutes(1))}
     * @param handler receives the job
     */
    public void work(String queue, WorkOptions options, Handler<String> handler) {
        Arguments.present("handler", handler);
        workBytes(queue, options, (job, check) -> {
            handler.run(Text.require(job, "the job", "workBytes"), check);
        });
    }

    /**
     * Works on jobs as {@link #work(String, WorkOptions, Handler)} does, and awaits a future that the handler returns.
     *
     * @param queue the name of the queue
     * @param options such as {@code new WorkOptions().timeout(Duration.ofMinutes(1))}
     * @param handler receives the job
     */
    public void work(String queue, WorkOptions options, Handler.Returning<String> handler) {
        work(queue, options, (Handler<String>) handler);
    }

    /**
     * Works on jobs as {@link #work(String, Work)} does. A job is acknowledged when its future has succeeded.
     *
     * @param queue the name of the queue
     * @param handler receives the job
     */
    public void workAsync(String queue, AsyncHandler<String> handler) {
        workAsync(queue, Timing.TTL, handler);
    }

    /**
     * Works on jobs as {@link #workAsync(String, AsyncHandler)} does, with a TTL.
     *
     * @param queue the name of the queue
     * @param ttl the whole seconds, from 2 to 86400, after which the job of a lost worker is delivered again
     * @param handler receives the job
     */
    public void workAsync(String queue, Duration ttl, AsyncHandler<String> handler) {
        work(queue, ttl, awaiting(handler));
    }

    /**
     * Works on jobs as {@link #work(String, Work)} does, with their bytes.
     *
     * @param queue the name of the queue
     * @param work receives the job
     * @throws ClosedException if the client is closed
     */
    public void workBytes(String queue, BytesWork work) {
        workBytes(queue, Timing.TTL, Arguments.present("handler", work)::run);
    }

    /**
     * Works on jobs as {@link #workBytes(String, BytesWork)} does, and awaits a future that the work returns.
     *
     * @param queue the name of the queue
     * @param work receives the job
     */
    public void workBytes(String queue, BytesWork.Returning work) {
        workBytes(queue, (BytesWork) work);
    }

    /**
     * Works on jobs as {@link #work(String, Duration, Handler)} does, with their bytes.
     *
     * @param queue the name of the queue
     * @param ttl the whole seconds, from 2 to 86400, after which the job of a lost worker is delivered again
     * @param handler receives the job
     */
    public void workBytes(String queue, Duration ttl, Handler<byte[]> handler) {
        workBytes(queue, new WorkOptions().ttl(ttl), handler);
    }

    /**
     * Works on jobs as {@link #workBytes(String, Duration, Handler)} does, and awaits a future that the handler returns.
     *
     * @param queue the name of the queue
     * @param ttl the whole seconds, from 2 to 86400, after which the job of a lost worker is delivered again
     * @param handler receives the job
     */
    public void workBytes(String queue, Duration ttl, Handler.Returning<byte[]> handler) {
        workBytes(queue, ttl, (Handler<byte[]>) handler);
    }

    /**
     * Works on jobs as {@link #workBytes(String, Duration, Handler)} does, with options.
     *
     * @param queue the name of the queue
     * @param options such as {@code new WorkOptions().timeout(Duration.ofMinutes(1))}
     * @param handler receives the job
     */
    public void workBytes(String queue, WorkOptions options, Handler<byte[]> handler) {
        var worker = new Worker(transport, tasks, queue, options, handler);
        worker.start();
        workers.add(worker);
        tasks.finishJobs = this::finishJobs;
        if (!options.finishWait.isZero()) NormalEnd.add(tasks);
    }

    /**
     * Works on jobs as {@link #workBytes(String, WorkOptions, Handler)} does, and awaits a future that the handler returns.
     *
     * @param queue the name of the queue
     * @param options such as {@code new WorkOptions().timeout(Duration.ofMinutes(1))}
     * @param handler receives the job
     */
    public void workBytes(String queue, WorkOptions options, Handler.Returning<byte[]> handler) {
        workBytes(queue, options, (Handler<byte[]>) handler);
    }

    /**
     * Works on jobs as {@link #workAsync(String, Duration, AsyncHandler)} does, with their bytes.
     *
     * @param queue the name of the queue
     * @param ttl the whole seconds, from 2 to 86400, after which the job of a lost worker is delivered again
     * @param handler receives the job
     */
    public void workBytesAsync(String queue, Duration ttl, AsyncHandler<byte[]> handler) {
        workBytes(queue, ttl, awaiting(handler));
    }

    private static <T> Handler<T> awaiting(AsyncHandler<T> handler) {
        Arguments.present("handler", handler);
        return (job, check) -> Futures.await(handler.run(job, check));
    }

    /**
     * Withdraws registrations, and gives running jobs the time of {@link WorkOptions#finishWait(Duration)}. It then interrupts them
     * through their checks, withdraws reports, waits up to 10 s for that, and ends the client's threads.
     *
     * <p>Afterwards, requests are no longer repeated, and new locks and background work throw a {@link ClosedException}.
     *
     * <p>A client that follows a folder, or gives jobs time to finish, also closes when the program's last thread ends, unless
     * {@code main} has thrown an exception. A rollout treats any other exit as a crash. So call this method before
     * {@code System.exit(0)}, and at a stop by a signal.
     */
    @Override
    public void close() {
        try {
            tasks.close();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } finally {
            transport.close();
        }
    }

    /** An interrupt ends the wait, but the client must still close. */
    private void finishJobs() {
        var stopped = List.copyOf(workers);
        stopped.forEach(Worker::stop);
        // A stopping service must not stay listed while its jobs finish.
        if (stopped.stream().anyMatch(Worker::mayFinish)) registrations.forEach(Registration::close);
        try {
            for (var worker : stopped) worker.awaitJob();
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

    /** A health check with a result. The compiler selects it for each lambda or method that has one. */
    @FunctionalInterface
    public interface Health {
        /**
         * Checks the program.
         *
         * @return false to report a failure, or a {@link Future} or {@link java.util.concurrent.CompletionStage} of the result, for
         *     which the client waits. Any other result passes
         * @throws Exception to report a failure
         */
        Object check() throws Exception;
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

        /**
         * A callback with a result. As a subtype, it is the overload that the compiler selects for each lambda whose body is an
         * expression, so no future is discarded. Such a lambda needs braces if it calls a void method.
         */
        @FunctionalInterface
        interface Returning extends Apply {
            /**
             * Puts a version of a folder into use, or starts to.
             *
             * @param keys its content
             * @return a {@link Future} or {@link java.util.concurrent.CompletionStage}, which the client awaits, or any other result
             * @throws Exception to reject the version
             */
            Object call(Folder keys) throws Exception;

            @Override
            default void accept(Folder keys) throws Exception {
                Futures.resultOf(call(keys));
            }
        }

        /**
         * Adapts a callback that returns a future.
         *
         * @param apply the callback
         * @return a callback that waits for the future, and fails with it
         */
        static Apply awaiting(AsyncApply apply) {
            Arguments.present("apply function", apply);
            return keys -> Futures.await(apply.accept(keys));
        }
    }

    /** An {@link Apply} that returns a future. */
    @FunctionalInterface
    public interface AsyncApply {
        /**
         * Starts to put a version of a folder into use.
         *
         * @param keys its content
         * @return the end of the work
         * @throws Exception to reject the version
         */
        Future<?> accept(Folder keys) throws Exception;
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

        /**
         * Work with a result. As a subtype, it is the overload that the compiler selects for each lambda whose body is an expression, so
         * no future is discarded. Such a lambda needs braces if it calls a void method.
         */
        @FunctionalInterface
        interface Returning extends Work {
            /**
             * Does or starts the work.
             *
             * @param input the fence of the lock, or the job
             * @param check as for {@link Work#run}
             * @return a {@link Future} or {@link java.util.concurrent.CompletionStage}, which the client awaits, or any other result
             * @throws Exception if it fails
             */
            Object call(String input, Runnable check) throws Exception;

            @Override
            default void run(String input, Runnable check) throws Exception {
                Futures.resultOf(call(input, check));
            }
        }

        /**
         * Adapts work that returns a future, so that its lock is held until that ends.
         *
         * @param work the work
         * @return work that waits for the future, and fails with it
         */
        static Work awaiting(AsyncWork work) {
            Arguments.present("work", work);
            return (input, check) -> Futures.await(work.run(input, check));
        }
    }

    /** {@link Work} that returns a future. */
    @FunctionalInterface
    public interface AsyncWork {
        /**
         * Starts the work.
         *
         * @param input the fence of the lock, or the job
         * @param check as for {@link Work#run}
         * @return the end of the work
         * @throws Exception if it fails
         */
        Future<?> run(String input, Runnable check) throws Exception;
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

        /**
         * Work on bytes with a result, which the compiler selects as it does {@link Work.Returning}.
         */
        @FunctionalInterface
        interface Returning extends BytesWork {
            /**
             * Does or starts the work.
             *
             * @param job the job
             * @param check as for {@link BytesWork#run}
             * @return a {@link Future} or {@link java.util.concurrent.CompletionStage}, which the client awaits, or any other result
             * @throws Exception if it fails
             */
            Object call(byte[] job, Runnable check) throws Exception;

            @Override
            default void run(byte[] job, Runnable check) throws Exception {
                Futures.resultOf(call(job, check));
            }
        }
    }

    /**
     * Work on a job, which can read the job's number and attempt.
     *
     * @param <T> text or bytes
     */
    @FunctionalInterface
    public interface Handler<T> {
        /**
         * Does the work.
         *
         * @param job the job
         * @param check its claim
         * @throws Exception if it fails
         */
        void run(T job, Claim check) throws Exception;

        /**
         * A handler with a result, which the compiler selects as it does {@link Work.Returning}.
         *
         * @param <T> text or bytes
         */
        @FunctionalInterface
        interface Returning<T> extends Handler<T> {
            /**
             * Does or starts the work.
             *
             * @param job the job
             * @param check as for {@link Handler#run}
             * @return a {@link Future} or {@link java.util.concurrent.CompletionStage}, which the client awaits, or any other result
             * @throws Exception if it fails
             */
            Object call(T job, Claim check) throws Exception;

            @Override
            default void run(T job, Claim check) throws Exception {
                Futures.resultOf(call(job, check));
            }
        }
    }

    /**
     * A {@link Handler} that returns a future.
     *
     * @param <T> text or bytes
     */
    @FunctionalInterface
    public interface AsyncHandler<T> {
        /**
         * Starts the work.
         *
         * @param job the job
         * @param check its claim
         * @return the end of the work
         * @throws Exception if it fails
         */
        Future<?> run(T job, Claim check) throws Exception;
    }

    /** The claim of a job. */
    public interface Claim extends Runnable {
        /** Throws a {@link LostException} when the work must stop. Call it every 2 s, or every fifth of a shorter TTL. */
        @Override
        void run();

        /**
         * Identifies the job.
         *
         * @return its number
         */
        long id();

        /**
         * Tells how often the job has been tried.
         *
         * @return 1 for the first attempt
         */
        int attempt();
    }

    /** The value of a key, and the revision of its last change. */
    public static final class Entry {
        private final byte[] bytes;
        private final long revision;

        Entry(byte[] bytes, long revision) {
            this.bytes = bytes;
            this.revision = revision;
        }

        /**
         * Returns the value as text.
         *
         * @return the value
         * @throws IllegalArgumentException if it is not UTF-8
         */
        public String value() {
            return Text.require(bytes, "the value", "bytes()");
        }

        /**
         * Returns the value as bytes.
         *
         * @return the entry's own array
         */
        public byte[] bytes() {
            return bytes;
        }

        /**
         * Returns the revision of the key's last change.
         *
         * @return the condition for {@link Kvorum#putIf(String, String, long)} or {@link Kvorum#deleteIf}
         */
        public long revision() {
            return revision;
        }
    }

    /** The options of a registration. It is immutable: each method returns a changed copy. */
    public static final class RegisterOptions {
        final List<String> tags;
        final int weight;
        final List<String> meta; // KEY=VALUE
        final Health health; // may be null

        /** Creates the defaults: the weight 100, and no tags, metadata or health check. */
        public RegisterOptions() {
            this(List.of(), 100, List.of(), null);
        }

        private RegisterOptions(List<String> tags, int weight, List<String> meta, Health health) {
            this.tags = tags;
            this.weight = weight;
            this.meta = meta;
            this.health = health;
        }

        /**
         * Sets the tags, by which clients can select the instance.
         *
         * @param tags at most 64
         * @return the new options
         */
        public RegisterOptions tags(Collection<String> tags) {
            return new RegisterOptions(Arguments.instanceTags(tags), weight, meta, health);
        }

        /**
         * Sets the instance's share of the traffic.
         *
         * @param weight from 1 to 65535
         * @return the new options
         */
        public RegisterOptions weight(int weight) {
            Arguments.checkWeight(weight);
            return new RegisterOptions(tags, weight, meta, health);
        }

        /**
         * Sets texts for the service's clients.
         *
         * @param meta at most 64
         * @return the new options
         */
        public RegisterOptions meta(Map<String, String> meta) {
            return new RegisterOptions(tags, weight, Arguments.metaPairs(meta), health);
        }

        /**
         * Sets a health check, which runs every second on a thread of the client. The instance gets traffic once it passes.
         * Afterwards, two consecutive results change that.
         *
         * @param health fails if it throws, returns false, or takes 1.5 s. The client awaits a future that it returns
         * @return the new options
         */
        public RegisterOptions health(Health health) {
            return new RegisterOptions(tags, weight, meta, Arguments.present("health check", health));
        }

        /**
         * Sets a health check without a result, as {@link #health(Health)} does.
         *
         * @param health fails if it throws, or takes 1.5 s
         * @return the new options
         */
        public RegisterOptions health(Action health) {
            Arguments.present("health check", health);
            return health(() -> {
                health.run();
                return true;
            });
        }
    }

    /** The options of a lock. It is immutable: each method returns a changed copy. */
    public static final class LockOptions {
        final Duration ttl;
        final Duration maxWait;
        final Duration minHold;

        /** Creates the defaults: a TTL of 10 s, an unlimited wait, and no minimum hold. */
        public LockOptions() {
            this(Timing.TTL, ChronoUnit.FOREVER.getDuration(), Duration.ZERO);
        }

        private LockOptions(Duration ttl, Duration maxWait, Duration minHold) {
            Arguments.checkTtl(ttl);
            Arguments.checkWait(maxWait);
            Arguments.checkMinHold(minHold);
            this.ttl = ttl;
            this.maxWait = maxWait;
            this.minHold = minHold;
        }

        /**
         * Sets the time after which the lock of a lost holder expires.
         *
         * @param ttl whole seconds, from 2 to 86400. Below 10 s, call the check every fifth of it
         * @return the new options
         */
        public LockOptions ttl(Duration ttl) {
            return new LockOptions(ttl, maxWait, minHold);
        }

        /**
         * Sets the time after which the wait ends with a {@link BusyException}.
         *
         * @param maxWait may be zero
         * @return the new options
         */
        public LockOptions maxWait(Duration maxWait) {
            return new LockOptions(ttl, maxWait, minHold);
        }

        /**
         * Sets the least time for which the lock is held. After shorter work, the call waits for it, even if the work has failed. An
         * interrupt and {@link Kvorum#close} free the lock early.
         *
         * @param minHold counted from the start of the work
         * @return the new options
         */
        public LockOptions minHold(Duration minHold) {
            return new LockOptions(ttl, maxWait, minHold);
        }
    }

    /** The options of a worker. It is immutable: each method returns a changed copy. */
    public static final class WorkOptions {
        private static final Duration LONGEST = Duration.ofDays(36_500); // its nanoseconds fit into a long

        final Duration ttl;
        final Duration timeout; // null without a limit
        final Duration finishWait;

        /** Creates the defaults: a TTL of 10 s, no timeout, and no time to finish. */
        public WorkOptions() {
            this(Timing.TTL, null, Duration.ZERO);
        }

        private WorkOptions(Duration ttl, Duration timeout, Duration finishWait) {
            this.ttl = ttl;
            this.timeout = timeout;
            this.finishWait = finishWait;
        }

        /**
         * Sets the time after which the job of a lost worker is delivered again.
         *
         * @param ttl whole seconds, from 2 to 86400. Below 10 s, call the check every fifth of it
         * @return the new options
         */
        public WorkOptions ttl(Duration ttl) {
            Arguments.checkTtl(ttl);
            return new WorkOptions(ttl, timeout, finishWait);
        }

        /**
         * Sets the time after which the check of a job throws. If the handler has not ended 3 s later, the attempt fails, the handler's
         * thread is interrupted, and the worker continues on another one.
         *
         * @param timeout must be positive
         * @return the new options
         */
        public WorkOptions timeout(Duration timeout) {
            if (Arguments.present("timeout", timeout).compareTo(Duration.ZERO) <= 0) {
                throw new IllegalArgumentException("the timeout must be positive");
            }
            return new WorkOptions(ttl, Timing.min(timeout, LONGEST), finishWait);
        }

        /**
         * Sets the time for which {@link Kvorum#close} lets a running job continue. The client remains usable meanwhile.
         *
         * @param finishWait may be zero
         * @return the new options
         */
        public WorkOptions finishWait(Duration finishWait) {
            if (Arguments.present("finishWait", finishWait).isNegative()) {
                throw new IllegalArgumentException("finishWait must not be negative");
            }
            return new WorkOptions(ttl, timeout, Timing.min(finishWait, LONGEST));
        }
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
