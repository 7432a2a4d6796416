package io.github.kvorum;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.AbstractMap;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;

/** The values of a folder, by their keys without the prefix. It is a copy, which the application may keep and change. */
public final class Folder extends AbstractMap<String, String> {
    private final Map<String, String> text = new LinkedHashMap<>();
    private final Map<String, byte[]> binary = new LinkedHashMap<>();

    /** Reads the fields of a response. */
    Folder(Map<String, Object> fields) {
        Json.asObject(fields.get("keys")).forEach((name, value) -> text.put(name, Json.as(String.class, value)));
        Json.asObject(fields.getOrDefault("keys_base64", Map.of()))
            .forEach((name, value) -> binary.put(new String(decode(name), UTF_8), decode(value)));
    }

    /**
     * Returns the keys that this map omits, because their name or value is not UTF-8.
     *
     * @return their values by name
     */
    public Map<String, byte[]> binary() {
        return binary;
    }

    @Override
    public Set<Entry<String, String>> entrySet() {
        return text.entrySet();
    }

    @Override
    public boolean containsKey(Object name) {
        return text.containsKey(name);
    }

    @Override
    public String get(Object name) {
        return text.get(name);
    }

    @Override
    public String put(String name, String value) {
        return text.put(name, value);
    }

    private static byte[] decode(Object base64) {
        return base64 == null ? new byte[0] : Base64.getDecoder().decode(Json.as(String.class, base64));
    }
}
