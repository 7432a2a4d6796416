package io.github.kvorum;

import java.util.ArrayList;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;

/**
 * Parses JSON (RFC 8259), for which the JDK has no class. A value is a Map, List, String, Numeral, Boolean or null. Invalid text
 * causes an IllegalArgumentException.
 */
final class Json {
    /** A number, as it was written. */
    record Numeral(String text) {}

    private static final int DEPTH_MAX = 100; // protects the stack; kvorum's responses are almost flat
    private static final Pattern NUMBER = Pattern.compile("-?(?:0|[1-9][0-9]*)(?:\\.[0-9]+)?(?:[eE][+-]?[0-9]+)?");

    private final String text;
    private int position;

    private Json(String text) {
        this.text = text;
    }

    static Object parse(String text) {
        var parser = new Json(text);
        var value = parser.value(0);
        parser.skipSpace();
        if (parser.position < text.length()) throw parser.expected("the end");
        return value;
    }

    static Map<String, Object> parseObject(String text) {
        return asObject(parse(text));
    }

    @SuppressWarnings("unchecked") // the parser creates no other maps
    static Map<String, Object> asObject(Object value) {
        return as(Map.class, value);
    }

    /** Returns a string as JSON. */
    static String quote(String text) {
        var json = new StringBuilder("\"");
        for (char c : text.toCharArray()) {
            json.append(c < ' ' || c == '"' || c == '\\' ? "\\u" + HexFormat.of().toHexDigits(c) : c);
        }
        return json.append('"').toString();
    }

    static long asLong(Object value) {
        return Long.parseLong(as(Numeral.class, value).text());
    }

    static <T> T as(Class<T> type, Object value) {
        if (!type.isInstance(value)) throw new IllegalArgumentException("a JSON value is missing, or is not a " + type.getSimpleName());
        return type.cast(value);
    }

    private Object value(int depth) {
        if (depth > DEPTH_MAX) throw expected("at most " + DEPTH_MAX + " levels");
        if (accept("{")) return object(depth);
        if (accept("[")) return array(depth);
        if (accept("\"")) return string();
        if (accept("true")) return true;
        if (accept("false")) return false;
        if (accept("null")) return null;
        var number = NUMBER.matcher(text).region(position, text.length());
        if (!number.lookingAt()) throw expected("a value");
        position = number.end();
        return new Numeral(number.group());
    }

    private Map<String, Object> object(int depth) {
        var fields = new LinkedHashMap<String, Object>();
        if (accept("}")) return fields;
        do {
            require("\"");
            var name = string();
            require(":");
            fields.put(name, value(depth + 1));
        } while (accept(","));
        require("}");
        return fields;
    }

    private List<Object> array(int depth) {
        var elements = new ArrayList<Object>();
        if (accept("]")) return elements;
        do {
            elements.add(value(depth + 1));
        } while (accept(","));
        require("]");
        return elements;
    }

    /** Reads a string after its opening quote. */
    private String string() {
        var decoded = new StringBuilder();
        for (char c = next(); c != '"'; c = next()) {
            if (c < ' ') throw expected("an escape instead of a control character");
            decoded.append(c == '\\' ? escape() : c);
        }
        return decoded.toString();
    }

    private char escape() {
        char c = next();
        if (c != 'u') {
            int index = "\"\\/bfnrt".indexOf(c);
            if (index < 0) throw expected("an escape");
            return "\"\\/\b\f\n\r\t".charAt(index);
        }
        int unit = 0;
        for (int i = 0; i < 4; i++) {
            char digit = next();
            if (!HexFormat.isHexDigit(digit)) throw expected("a hexadecimal digit");
            unit = 16 * unit + HexFormat.fromHexDigit(digit);
        }
        return (char) unit;
    }

    private char next() {
        if (position == text.length()) throw expected("the rest of a string");
        return text.charAt(position++);
    }

    /** Skips white space, and then the token if it follows. */
    private boolean accept(String token) {
        skipSpace();
        boolean follows = text.startsWith(token, position);
        if (follows) position += token.length();
        return follows;
    }

    private void require(String token) {
        if (!accept(token)) throw expected(token);
    }

    private void skipSpace() {
        while (position < text.length() && " \t\n\r".indexOf(text.charAt(position)) >= 0) position++;
    }

    private IllegalArgumentException expected(String what) {
        return new IllegalArgumentException("invalid JSON at offset " + position + ": expected " + what);
    }
}
