import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.github.kvorum.Kvorum;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Path;
import java.util.Map;
import java.util.concurrent.Executors;

/** The service of docs/guides/languages.md: java -cp kvorum.jar Greeter.java 127.0.0.1:8003 http://127.0.0.1:23790 */
final class Greeter {
    private static Kvorum client;
    private static volatile String greeting;

    public static void main(String[] args) throws Exception {
        var addr = args[0];
        var instance = addr.replaceAll("[^a-z0-9]", "-");
        client = new Kvorum(args[1], System.getenv("KVORUM_USER"));
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> {
            e.printStackTrace();
            Runtime.getRuntime().halt(1); // skips the hook: a crash must not look like an orderly stop
        });

        client.follow("/greeter/config/", instance, Path.of(instance + ".cache"), Greeter::apply, Greeter::health);
        var hostAndPort = addr.split(":");
        var server = HttpServer.create(new InetSocketAddress(hostAndPort[0], Integer.parseInt(hostAndPort[1])), 0);
        server.createContext("/", Greeter::serve);
        server.setExecutor(Executors.newCachedThreadPool());
        server.start();
        client.register("greeter", instance, addr);
        client.work("greeter", Greeter::greet);
        Runtime.getRuntime().addShutdownHook(new Thread(client::close));
    }

    private static void apply(Map<String, String> keys) {
        if (keys.getOrDefault("greeting", "").isEmpty()) throw new IllegalArgumentException();
        greeting = keys.get("greeting");
    }

    private static void health() {
        // A real service would check its database or its error rate.
        if (greeting.length() > 80) throw new IllegalStateException("the greeting is too long");
    }

    private static void greet(String name, Runnable checkClaim) throws Exception {
        client.lock("greeter-" + name, (fence, checkLock) -> {
            for (char letter : name.toCharArray()) { // stands for slow work outside the store
                checkClaim.run();
                checkLock.run();
                System.out.print(fence + " " + letter + "\n");
                Thread.sleep(100);
            }
            client.put("/greeter/greetings/" + name, greeting + ", " + name, Map.of("fence", fence));
        });
    }

    private static String respond(String method, String name) throws Exception {
        if (method.equals("POST")) {
            client.put("/greeter/visitor", name);
            client.enqueue("greeter", name);
            return "queued";
        }
        return name.equals("instances") ? String.join(" ", client.resolve("greeter")) : greeting;
    }

    private static void serve(HttpExchange exchange) throws IOException {
        int status = 200;
        String text;
        try {
            text = respond(exchange.getRequestMethod(), exchange.getRequestURI().getRawPath().substring(1));
        } catch (Exception e) {
            status = 503;
            text = e.toString();
        }
        try (exchange) {
            exchange.sendResponseHeaders(status, 0);
            exchange.getResponseBody().write((text + "\n").getBytes(UTF_8));
        }
    }
}
