package io.github.kvorum;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/** Parses each line of hexadecimal input as JSON, and prints the value in the form of ../json_linux_test.go. */
final class JsonEcho {
    public static void main(String[] args) {
        new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().map(JsonEcho::parse).forEach(System.out::println);
    }

    private static String parse(String line) {
        var document = new String(HexFormat.of().parseHex(line), UTF_8);
        try {
            return canonical(Json.parse(document));
        } catch (IllegalArgumentException e) {
            return "invalid";
        }
    }

    private static String canonical(Object value) {
        if (value instanceof String text) { // Go replaces an unpaired surrogate
            var valid = new StringBuilder();
            text.codePoints().forEach(c -> valid.appendCodePoint(Character.getType(c) == Character.SURROGATE ? 0xFFFD : c));
            return "'" + HexFormat.of().formatHex(valid.toString().getBytes(UTF_8)) + "'";
        }
        if (value instanceof List<?> elements) return elements.stream().map(JsonEcho::canonical).toList().toString();
        if (value instanceof Map<?, ?> fields) {
            var sorted = new TreeMap<String, String>();
            fields.forEach((name, field) -> sorted.put(canonical(name), canonical(field)));
            return sorted.toString();
        }
        return value instanceof Json.Numeral number ? number.text() : String.valueOf(value);
    }
}
