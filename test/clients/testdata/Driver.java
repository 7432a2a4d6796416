import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.kvorum.BusyException;
import io.github.kvorum.ClosedException;
import io.github.kvorum.ConflictException;
import io.github.kvorum.Folder;
import io.github.kvorum.Job;
import io.github.kvorum.Kvorum;
import io.github.kvorum.LostException;
import io.github.kvorum.PermanentException;
import io.github.kvorum.Registration;
import io.github.kvorum.RejectedException;
import io.github.kvorum.RetryException;
import java.io.BufferedReader;
import java.io.File;
import java.io.InputStreamReader;
import java.net.URLDecoder;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/** The driver of ../drivers_linux_test.go: java Driver URL USER */
final class Driver {
    private static final String OWN_THREAD = "driver";
    private static final Map<String, Runnable> CHECKS = new ConcurrentHashMap<>();
    private static final Map<String, CountDownLatch> FINISHED = new ConcurrentHashMap<>();
    private static final Map<String, Registration> INSTANCES = new ConcurrentHashMap<>();
    private static final Map<String, String> HEALTHS = new ConcurrentHashMap<>();
    private static Set<Thread> initialThreads;
    private static Kvorum client;
    private static volatile Thread writer;

    public static void main(String[] args) throws Exception {
        System.setProperty("java.util.logging.SimpleFormatter.format", "%4$s %5$s%6$s%n");
        initialThreads = Thread.getAllStackTraces().keySet();
        client = new Kvorum(args[0], args[1]);
        var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            var words = Arrays.stream(line.split(" ", -1)).map(word -> URLDecoder.decode(word, UTF_8)).toList();
            if (words.get(1).equals("end")) {
                if (words.get(2).equals("return")) return;
                if (words.get(2).equals("throw")) throw new IllegalStateException("the program fails");
                System.exit(Integer.parseInt(words.get(2)));
            }
            new Thread(() -> say("#" + words.get(0) + " " + outcome(words.get(1), words.subList(2, words.size()))), OWN_THREAD).start();
        }
    }

    private static void say(String line) {
        System.out.print(line + "\n");
    }

    private static String outcome(String verb, List<String> args) {
        try {
            return "ok " + run(verb, args);
        } catch (Exception e) {
            return kindOf(e) + " " + e.toString().replace('\n', ' ');
        }
    }

    private static String kindOf(Exception e) {
        if (e instanceof BusyException) return "busy";
        if (e instanceof ConflictException) return "conflict";
        if (e instanceof RejectedException || e.getCause() instanceof RejectedException) return "rejected";
        if (e instanceof ClosedException) return "closed";
        if (e instanceof LostException) return "lost";
        return e instanceof IllegalArgumentException || e instanceof NullPointerException ? "invalid" : "other";
    }

    private static Object run(String verb, List<String> args) throws Exception {
        switch (verb) {
            case "follow" -> new Configuration(args.get(0)).follow(args.get(1), args.get(2), args.get(3), args.subList(4, args.size()));
            case "folder" -> {
                return readFolder(args.get(0));
            }
            case "subscribe" -> subscribe(args.get(0), args.get(1));
            case "register" -> client.register(args.get(0), args.get(1), args.get(2), args.subList(3, args.size()));
            case "instance" -> instance(args.get(0), args.get(1), args.get(2), args.get(3), args.get(4), args.subList(5, args.size()));
            case "health" -> HEALTHS.put(args.get(0), args.get(1));
            case "withdraw" -> INSTANCES.get(args.get(0) + "/" + args.get(1)).close();
            case "resolve" -> {
                return String.join(" ", client.resolve(args.get(0), args.subList(1, args.size())));
            }
            case "lock" -> lock(args.get(0), lockOptions(args.get(1), args.get(2)), args.get(3));
            case "campaign" -> client.campaign(args.get(0), args.get(3), lockOptions(args.get(1), args.get(2)),
                (fence, check) -> late(() -> awaitFinish(args.get(0), check)));
            case "leader" -> {
                return client.leader(args.get(0)).orElse("none");
            }
            case "once" -> client.lock(args.get(0), lockOptions("10", "0").minHold(duration(args.get(1))), (fence, check) -> {
                say("ran " + args.get(0));
                if (args.get(2).equals("fail")) throw new IllegalStateException("the job fails");
            });
            case "work" -> {
                if (args.size() > 3) work(args.get(0), duration(args.get(1)), args.get(3), duration(args.get(4)));
                else work(args.get(0), duration(args.get(1)), args.get(2));
            }
            case "job" -> {
                return client.enqueue(args.get(0), "job", Map.of("delay", duration(args.get(1)), "attempts", args.get(2), "id", args.get(3)));
            }
            case "cancel-job" -> {
                return client.cancelJob(args.get(0), Long.parseLong(args.get(1)));
            }
            case "finish" -> FINISHED.get(args.get(0)).countDown();
            case "check" -> CHECKS.get(args.get(0)).run();
            case "entry" -> {
                return client.entry(args.get(0)).map(entry -> entry.value() + " " + entry.revision()).orElse("none");
            }
            case "put" -> {
                var fence = args.size() > 3 ? Map.of("fence", args.get(3)) : Map.<String, String>of();
                return client.putIf(args.get(0), args.get(1), Long.parseLong(args.get(2)), fence);
            }
            case "cancellable" -> {
                writer = Thread.currentThread();
                client.put(args.get(0), "value");
            }
            case "cancel" -> writer.interrupt();
            case "get" -> client.get(args.get(0));
            case "call" -> client.call(args.get(0), args.get(1), Map.of("key", args.get(2)), "");
            case "enqueue" -> {
                return client.enqueue(args.get(0), "job", args.size() > 1 ? Map.of(args.get(1), "1") : Map.of());
            }
            case "delete" -> client.deleteIf(args.get(0), Long.parseLong(args.get(1)));
            case "many" -> {
                var jobs = new ArrayList<>(List.of(Job.of("1").id("a\"b"), Job.of("2").id("a\"b")));
                while (jobs.size() + 1 < Integer.parseInt(args.get(1))) jobs.add(Job.of(String.valueOf(jobs.size() + 1)));
                jobs.add(Job.of(args.get(1)).attempts(Integer.parseInt(args.get(2))));
                var results = client.enqueueAll(args.get(0), jobs);
                return (results.get(1).status() + " " + results.get(jobs.size() - 1).status()).toLowerCase(Locale.ROOT);
            }
            case "close" -> close();
            default -> throw new UnsupportedOperationException(verb);
        }
        return "";
    }

    private static void instance(String service, String name, String addr, String weight, String style, List<String> pairs) {
        var meta = new HashMap<String, String>();
        for (int i = 0; i < pairs.size(); i += 2) meta.put(pairs.get(i), pairs.get(i + 1));
        var options = new Kvorum.RegisterOptions().weight(Integer.parseInt(weight)).meta(meta);
        if (style.equals("plain")) options = options.health(() -> isServiceHealthy(service));
        if (style.equals("future")) options = options.health(() -> late(() -> isServiceHealthy(service)));
        INSTANCES.put(service + "/" + name, client.register(service, name, addr, options));
    }

    private static boolean isServiceHealthy(String service) throws InterruptedException {
        while (HEALTHS.get(service).equals("hang")) Thread.sleep(50);
        if (HEALTHS.get(service).equals("throw")) throw new IllegalStateException("the disk\nis full");
        return !HEALTHS.get(service).equals("false");
    }

    private static Duration duration(String seconds) {
        return Duration.ofMillis(Math.round(1000 * Double.parseDouble(seconds)));
    }

    private static boolean isMeant(String value, String word) {
        return value.equals(word) || value.equals(word + "-" + ProcessHandle.current().pid()) || new File(word + "-" + value).exists();
    }

    private static <T> CompletableFuture<T> late(Callable<T> body) {
        var future = new CompletableFuture<T>();
        new Thread(() -> {
            try {
                Thread.sleep(200);
                future.complete(body.call());
            } catch (Exception e) {
                future.completeExceptionally(e);
            }
        }, OWN_THREAD).start();
        return future;
    }

    private static final class Configuration {
        private final String folder;
        private volatile String inUse;

        Configuration(String folder) {
            this.folder = folder;
        }

        /** Each form of a health check has a call of its own, so that the compiler selects the overload. */
        void follow(String machine, String applyStyle, String healthStyle, List<String> tags) throws InterruptedException {
            var cache = Path.of("%.251s".formatted(folder.replaceAll("[^a-z0-9-]", "_")));
            if (applyStyle.equals("future")) {
                client.follow(folder, machine, cache, keys -> late(() -> apply(keys)), () -> {});
                return;
            }
            Kvorum.Apply apply = switch (applyStyle) {
                case "plain" -> this::apply;
                case "awaiting" -> Kvorum.Apply.awaiting(keys -> late(() -> apply(keys)));
                default -> null;
            };
            switch (healthStyle) {
                case "plain" -> client.follow(folder, machine, cache, tags, apply, () -> inUse.equals("zero") ? 0 : isHealthy());
                case "reference" -> client.follow(folder, machine, cache, apply, this::isHealthy);
                case "future" -> client.follow(folder, machine, cache, apply, () -> late(this::isHealthy));
                default -> client.follow(folder, machine, cache, apply, (Kvorum.Action) null);
            }
        }

        private Void apply(Folder keys) {
            if (isMeant(keys.get("value"), "rejected")) throw new IllegalStateException("the value is rejected");
            inUse = keys.get("value");
            say("applied " + folder + " " + inUse);
            return null;
        }

        private boolean isHealthy() {
            return !isMeant(inUse, "sick");
        }
    }

    private static String readFolder(String folder) throws Exception {
        var keys = client.getFolder(folder);
        keys.binary().forEach((name, value) -> keys.put(name, "0x" + HexFormat.of().formatHex(value)));
        return String.join(" ", keys.entrySet().stream().map(String::valueOf).sorted().toList());
    }

    private static void subscribe(String folder, String style) throws Exception {
        var hasFailed = new AtomicBoolean();
        switch (style) { // each style has a call of its own, so that the compiler selects the overload
            case "plain" -> client.subscribe(folder, keys -> {
                receive(folder, keys, hasFailed);
            });
            case "future" -> client.subscribe(folder, keys -> late(() -> receive(folder, keys, hasFailed)));
            default -> client.subscribe(folder, null);
        }
    }

    private static Void receive(String folder, Folder keys, AtomicBoolean hasFailed) {
        var value = keys.getOrDefault("value", "none");
        if (value.equals("rejected") || (value.equals("once") && !hasFailed.getAndSet(true))) {
            throw new IllegalStateException("the value is rejected");
        }
        say("received " + folder + " " + value);
        return null;
    }

    private static void work(String queue, Duration ttl, String style) {
        switch (style) {
            case "plain" -> client.work(queue, ttl, (job, check) -> handle(queue, job, check));
            case "future" -> client.workAsync(queue, ttl, (job, check) -> late(() -> handle(queue, job, check)));
            case "future-work" -> client.work(queue, (job, check) -> late(() -> handle(queue, job, (Kvorum.Claim) check)));
            case "future-ttl" -> client.work(queue, ttl, (job, check) -> late(() -> handle(queue, job, check)).minimalCompletionStage());
            case "future-bytes" -> client.workBytes(queue, (job, check) -> late(() -> handle(queue, new String(job, UTF_8), (Kvorum.Claim) check)));
            case "future-bytes-ttl" -> client.workBytes(queue, ttl, (job, check) -> {
                return late(() -> handle(queue, new String(job, UTF_8), check));
            });
            default -> client.work(queue, null);
        }
    }

    private static void work(String queue, Duration ttl, String timeout, Duration finishWait) {
        var options = new Kvorum.WorkOptions().ttl(ttl).finishWait(finishWait);
        if (timeout.isEmpty()) client.work(queue, options, (job, check) -> late(() -> handle(queue, job, check)));
        else client.work(queue, options.timeout(duration(timeout)), (job, check) -> handle(queue, job, check));
    }

    private static Void handle(String queue, String job, Kvorum.Claim check) throws Exception {
        CHECKS.put(queue, check);
        FINISHED.put(queue, new CountDownLatch(1));
        say("ran " + queue + " " + job + " " + check.id() + " " + check.attempt());
        if (job.equals("hold")) Thread.sleep(Long.MAX_VALUE);
        if (job.equals("fail")) throw new IllegalStateException("the job fails");
        if (job.equals("permanent")) throw new Exception("cannot send", new PermanentException("no such address", new Exception("status 550")));
        if (job.equals("later")) throw new RetryException("the mailbox is full", Duration.ofHours(1));
        if (job.equals("wait")) {
            try {
                while (!FINISHED.get(queue).await(100, TimeUnit.MILLISECONDS)) check.run();
            } catch (LostException e) {
                throw new PermanentException("stopped", e);
            }
            lock(queue, lockOptions("60", ""), "plain");
        }
        return null;
    }

    private static Kvorum.LockOptions lockOptions(String ttl, String wait) {
        var options = new Kvorum.LockOptions().ttl(duration(ttl));
        return wait.isEmpty() ? options : options.maxWait(duration(wait));
    }

    private static Void awaitFinish(String name, Runnable check) throws InterruptedException {
        CHECKS.put(name, check);
        FINISHED.put(name, new CountDownLatch(1));
        say("holding " + name);
        FINISHED.get(name).await();
        return null;
    }

    private static void lock(String name, Kvorum.LockOptions options, String style) throws Exception {
        switch (style) { // each style has a call of its own, so that the compiler selects the overload
            case "plain" -> client.lock(name, options, (fence, check) -> putFenced(name, fence));
            case "future" -> client.lock(name, options, (fence, check) -> late(() -> putFenced(name, fence)));
            case "future-default" -> client.lock(name, (fence, check) -> late(() -> putFenced(name, fence)));
            case "awaiting" -> client.lock(name, Kvorum.Work.awaiting((fence, check) -> late(() -> putFenced(name, fence))));
            case "hold" -> client.lock(name, options, (fence, check) -> {
                awaitFinish(name, check);
            });
            default -> client.lock(name, options, null);
        }
    }

    private static long putFenced(String name, String fence) throws Exception {
        return client.put("/" + name, "fenced", Map.of("fence", fence));
    }

    private static void close() throws InterruptedException {
        client.close();
        var started = Thread.getAllStackTraces().keySet().stream()
            .filter(thread -> !initialThreads.contains(thread) && !thread.getName().equals(OWN_THREAD))
            .toList();
        for (var thread : started) thread.join(10_000); // the client limits its own wait, which a busy machine may exceed
        var remaining = started.stream().filter(Thread::isAlive).toList();
        if (!remaining.isEmpty()) throw new IllegalStateException("these threads remain: " + remaining);
    }
}
