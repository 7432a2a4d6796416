package io.github.kvorum;

import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandler;
import java.time.Duration;
import java.util.Arrays;
import java.util.Objects;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import javax.net.ssl.SSLContext;

/**
 * The connections to the server, and the threads that serve them.
 *
 * <p>Requests remain possible after close, for example to release a lock. So the last running request of a closed client ends the
 * threads, and a later request starts new ones.
 */
final class Connections {
    private static final Duration ABORT_INTERVAL = Duration.ofMillis(500);

    private final SSLContext tls; // null for the JVM's default

    // Guarded by this.
    private Session session; // null if isClosed and no request runs
    private int running;
    private boolean isClosed;

    Connections(SSLContext tls) {
        this.tls = tls;
        this.session = new Session(tls);
    }

    /**
     * Sends a request once. HttpClient's own timeout does not cover the body of a response, and its sendAsync delivers responses
     * through the common ForkJoinPool, which the application may occupy. So a thread of this client calls send, and is
     * interrupted after the timeout. Unless abort is null, setting it ends the request with a ClosedException.
     */
    <T> HttpResponse<T> exchange(HttpRequest request, BodyHandler<T> handler, Duration timeout, Event abort)
            throws ExecutionException, InterruptedException, TimeoutException {
        var used = enter();
        try {
            var exchange = used.pool.submit(() -> used.http.send(request, handler));
            try {
                return await(exchange, timeout, abort);
            } finally {
                exchange.cancel(true);
            }
        } finally {
            leave();
        }
    }

    /** Checks abort only after a pause, so that the server has received the request before any later one. */
    private static <T> T await(Future<T> response, Duration timeout, Event abort)
            throws ExecutionException, InterruptedException, TimeoutException {
        long began = System.nanoTime();
        while (abort != null && timeout.minus(Timing.since(began)).compareTo(ABORT_INTERVAL) > 0) {
            try {
                return response.get(ABORT_INTERVAL.toMillis(), TimeUnit.MILLISECONDS);
            } catch (TimeoutException e) {
                if (abort.isSet()) throw new ClosedException();
            }
        }
        return response.get(timeout.minus(Timing.since(began)).toMillis(), TimeUnit.MILLISECONDS);
    }

    synchronized void close() {
        isClosed = true;
        endIfUnused();
    }

    private synchronized Session enter() {
        if (session == null) session = new Session(tls);
        running++;
        return session;
    }

    private synchronized void leave() {
        running--;
        endIfUnused();
    }

    private void endIfUnused() {
        if (!isClosed || running > 0 || session == null) return;
        session.end();
        session = null;
    }

    /** An HttpClient with its threads. */
    private static final class Session {
        private final Queue<Thread> threads = new ConcurrentLinkedQueue<>(); // of the pool
        final ExecutorService pool = Executors.newCachedThreadPool(this::newThread);
        final HttpClient http;
        private final Thread selector; // null if it was not found

        Session(SSLContext tls) {
            var builder = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).proxy(HttpClient.Builder.NO_PROXY).executor(pool);
            http = (tls == null ? builder : builder.sslContext(tls)).build();
            selector = findSelector(http);
        }

        /**
         * Before Java 21, an HttpClient cannot be closed, and its thread runs until a garbage collection. But that thread also closes
         * the connections and ends when it is interrupted.
         */
        void end() {
            try {
                HttpClient.class.getMethod("shutdownNow").invoke(http);
            } catch (ReflectiveOperationException beforeJava21) {
                if (selector != null) selector.interrupt();
            }
            if (selector != null) Tasks.awaitEnd(selector);
            pool.shutdownNow();
            threads.forEach(Tasks::awaitEnd);
        }

        private Thread newThread(Runnable task) {
            threads.removeIf(thread -> thread.getState() == Thread.State.TERMINATED);
            var thread = Tasks.daemon("requests", task);
            threads.add(thread);
            return thread;
        }

        /** Finds the thread of a client that this thread has built. Its name has the number with which the client's text ends. */
        private static Thread findSelector(HttpClient http) {
            var name = "HttpClient-" + http.toString().replaceFirst(".*\\((\\d+)\\)$", "$1") + "-SelectorManager";
            var group = new Thread[2 * Thread.activeCount() + 16];
            Thread.enumerate(group);
            return Arrays.stream(group).filter(Objects::nonNull).filter(thread -> thread.getName().equals(name)).findAny().orElse(null);
        }
    }
}
