import io.github.kvorum.ClosedException;
import io.github.kvorum.Folder;
import io.github.kvorum.Kvorum;
import io.github.kvorum.LostException;
import io.github.kvorum.RejectedException;
import io.github.kvorum.UnavailableException;
import java.io.FileInputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Arrays;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.IntStream;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** The probe of ../probes_linux_test.go: java Probe api|serve URL CA_FILE */
final class Probe {
    private static final byte[] BYTES = {0, -1, -128, 10, 127};
    private static final String USER = System.getenv("KVORUM_USER");
    private static String url;
    private static SSLContext tls;
    private static Kvorum client;

    public static void main(String[] args) throws Exception {
        url = args[1];
        tls = trusting(args[2]);
        client = new Kvorum(url, USER, tls);
        if (args[0].equals("serve")) serve();
        checkKeys();
        checkErrors();
        checkLocks();
        checkCallbacks();
    }

    private static SSLContext trusting(String caFile) throws Exception {
        var store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        try (var pem = new FileInputStream(caFile)) {
            store.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(pem));
        }
        var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        var context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return context;
    }

    private static void require(boolean condition) {
        if (!condition) throw new AssertionError();
    }

    private static <E> E thrown(Class<E> type, Kvorum.Action action) {
        try {
            action.run();
        } catch (Exception e) {
            if (type.isInstance(e)) return type.cast(e);
            throw new AssertionError("not a " + type, e);
        }
        throw new AssertionError("no " + type);
    }

    private static void checkKeys() throws Exception {
        var key = "/probe/java/a b+c&d=%2F?#/../\u00e9";
        require(client.get(key).isEmpty());
        long revision = client.put(key, BYTES);
        require(Arrays.equals(client.getBytes(key).orElseThrow(), BYTES));
        require(Arrays.equals(client.call("GET", "kv", Map.of("key", key), new byte[0]).body(), BYTES));
        require(client.put(key, "\u4f60\u597d", Map.of("ttl", Duration.ofMinutes(10))) > revision);
        require(client.get(key).orElseThrow().equals("\u4f60\u597d"));
        client.put(key, "");
        var response = client.call("GET", "kv", Map.of("key", key), "");
        require(response.body().isEmpty() && response.headers().firstValueAsLong("Kvorum-Revision").orElseThrow() > revision);
        require(client.delete(key) && !client.delete(key));
        client.call("PUT", "kv?key=/probe/java/query", Map.of(), "x");
        require(client.delete("/probe/java/query"));
    }

    private static void checkErrors() {
        Kvorum.Failure denied = thrown(RejectedException.class, () -> client.put("/other", "x"));
        require(denied.status == 403 && denied.getMessage().contains("grant-permission"));
        require(thrown(RejectedException.class, () -> new Kvorum(url, "app:wrong", tls).get("/probe/a")).status == 401);
        require(thrown(UnavailableException.class, () -> new Kvorum("http://127.0.0.1:1", null, tls).resolve("java")).status == 0);
        thrown(IllegalArgumentException.class, () -> new Kvorum("127.0.0.1:1"));
    }

    private static boolean hasWaiter() throws Exception {
        return !client.call("GET", "locks/probe-java%20a%2Fb", Map.of(), "").body().contains("\"waiting\":0");
    }

    private static void checkLocks() throws Exception {
        var name = "probe-java a/b";
        var holder = new Kvorum(url, USER, tls);
        var former = new AtomicReference<String>();
        holder.lock(name, (fence, check) -> {
            former.set(fence);
            client.put("/probe/java/fenced", "x", Map.of("fence", fence));
            var wait = new FutureTask<Void>(() -> {
                client.lock(name, (otherFence, otherCheck) -> { require(false); });
                return null;
            });
            var waiter = new Thread(wait);
            waiter.start();
            while (!hasWaiter()) Thread.sleep(50);
            waiter.interrupt();
            require(thrown(ExecutionException.class, wait::get).getCause() instanceof InterruptedException);
            require(!hasWaiter());
            check.run();
            holder.close();
            thrown(LostException.class, check::run);
        });
        require(thrown(RejectedException.class, () -> client.put("/probe/java/fenced", "y", Map.of("fence", former.get()))).status == 412);
        thrown(ClosedException.class, () -> holder.register("java", "closed", "127.0.0.1:1"));
    }

    private static void checkCallbacks() throws Exception {
        var prefix = "/probe/java/api/";
        var cache = Path.of("api.cache");
        client.put(prefix + "text", "\u00e9");
        client.put(prefix + "bytes", BYTES);
        require(client.enqueue("java", BYTES, Map.of("id", "once")) == client.enqueue("java", "again", Map.of("id", "once")));
        var folder = new CompletableFuture<Folder>();
        var job = new CompletableFuture<byte[]>();
        try (var other = new Kvorum(url, USER, tls)) {
            other.follow(prefix, "api", cache, folder::complete, () -> {});
            require(folder.get().equals(Map.of("text", "\u00e9")) && Arrays.equals(folder.get().binary().get("bytes"), BYTES));
            other.workBytes("java", (bytes, check) -> job.complete(bytes));
            require(Arrays.equals(job.get(), BYTES));
        }
        require(Files.getPosixFilePermissions(cache).equals(PosixFilePermissions.fromString("rw-------")));
    }

    private static void serve() throws Exception {
        Runtime.getRuntime().addShutdownHook(new Thread(client::close));
        client.follow("/probe/java/config/", "probe", Path.of("cache"), Probe::apply, () -> {
            stopIf("stop-health");
            if (Files.exists(Path.of("sick"))) throw new IllegalArgumentException();
        });
        client.register("java", "probe", "127.0.0.1:1");
        client.work("java", Probe::handle);
        Thread.sleep(Long.MAX_VALUE);
    }

    private static void stopIf(String file) {
        if (!Files.exists(Path.of(file))) return;
        System.out.println("closing for " + file);
        client.close();
        throw new IllegalStateException("the program is stopping");
    }

    private static void apply(Map<String, String> keys) {
        System.out.println("applying " + keys.get("value"));
        stopIf("stop-apply");
        if (keys.get("value").equals("exit")) System.exit(1);
        if (Files.exists(Path.of("reject"))) throw new IllegalStateException("apply has failed");
    }

    private static void handle(String job, Runnable check) throws Exception {
        if (job.equals("exit")) System.exit(1);
        if (job.equals("throw")) {
            Thread.currentThread().interrupt();
            throw new StackOverflowError();
        }
        if (job.equals("busy")) {
            var blocked = IntStream.range(0, 40).mapToObj(i -> ForkJoinPool.commonPool().submit(() -> {
                new FileInputStream("busy").close();
                return null;
            })).toList();
            for (int seconds = 0; !blocked.stream().allMatch(Future::isDone); seconds++) {
                check.run();
                System.out.println("busy for " + seconds + " s " + client.resolve("java"));
                Thread.sleep(1000);
            }
        }
        System.out.println("done " + job);
    }
}
