import java.util.HashMap;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Reads kvorum's responses, because the JDK has no JSON parser. It does not validate them. Prefer your own JSON library. */
final class Json {
    // A string, a bracket or a literal. The search skips commas, colons and white space.
    private static final Pattern TOKEN = Pattern.compile("\"(?:[^\"\\\\]++|\\\\.)*+\"|[\\[\\]{}]|[\\w.+-]+");
    private static final Pattern ESCAPE = Pattern.compile("\\\\(?:u(....)|(.))");

    /** Returns the fields of an object. Strings are decoded, and all other values remain JSON text. */
    static Map<String, String> fields(String object) {
        var fields = new HashMap<String, String>();
        var tokens = TOKEN.matcher(object);
        next(tokens); // the opening brace
        while (!next(tokens).equals("}")) {
            var name = decode(tokens.group());
            int depth = nesting(next(tokens));
            int start = tokens.start();
            while (depth > 0) depth += nesting(next(tokens));
            fields.put(name, decode(object.substring(start, tokens.end())));
        }
        return fields;
    }

    private static String next(Matcher tokens) {
        if (!tokens.find()) throw new IllegalArgumentException("the JSON text is incomplete");
        return tokens.group();
    }

    private static int nesting(String token) {
        return switch (token) {
            case "{", "[" -> 1;
            case "}", "]" -> -1;
            default -> 0;
        };
    }

    private static String decode(String value) {
        if (!value.startsWith("\"")) return value;
        return ESCAPE.matcher(value.substring(1, value.length() - 1)).replaceAll(escape -> {
            int code = escape.group(1) != null
                ? Integer.parseInt(escape.group(1), 16)
                : "\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(escape.group(2)));
            return Matcher.quoteReplacement(Character.toString(code));
        });
    }
}
