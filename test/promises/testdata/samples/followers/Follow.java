import io.github.kvorum.Kvorum;
import java.nio.file.Path;

/** Follows the folder /app/ at a URL with a cache file, and prints each version that it uses. */
public class Follow {
    public static void main(String[] args) throws Exception {
        Kvorum.Apply print = keys -> System.out.println("uses " + keys.get("name") + " " + keys.get("db/host"));
        new Kvorum(args[0]).follow("/app/", "java", Path.of(args[1]), print, () -> {});
        Thread.currentThread().join();
    }
}
