import java.io.Reader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import java.util.StringJoiner;

/** Reads each file with Properties, and prints one line of JSON for it: null if it is rejected. */
class Read {
    public static void main(String[] files) throws Exception {
        for (String file : files) {
            Properties properties = new Properties();
            try (Reader reader = Files.newBufferedReader(Path.of(file))) {
                properties.load(reader);
            } catch (IllegalArgumentException malformed) {
                System.out.println("null");
                continue;
            }
            StringJoiner object = new StringJoiner(",", "{", "}");
            properties.forEach((name, value) -> object.add(quote((String) name) + ":" + quote((String) value)));
            System.out.println(object);
        }
    }

    static String quote(String text) {
        StringBuilder quoted = new StringBuilder("\"");
        text.chars().forEach(c -> quoted.append('\\').append('u').append(Integer.toHexString(0x10000 | c), 1, 5));
        return quoted.append('"').toString();
    }
}
