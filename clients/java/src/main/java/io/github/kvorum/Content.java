package io.github.kvorum;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;

/**
 * A response to the poll of a folder. The cache file has the same format.
 *
 * <p>The library adds the field "prefix" to each response. A cache of an earlier version lacks it, and counts as that of any folder.
 */
record Content(String json, String version, boolean candidate) {
    static Content parse(String response, String prefix) {
        var json = "{\"prefix\":" + Json.quote(prefix) + "," + response.substring(response.indexOf('{') + 1);
        return of(json, Json.parseObject(json));
    }

    /** Throws an IllegalArgumentException if the file is damaged, or belongs to another folder. */
    static Content load(Path file, String prefix) throws IOException {
        var json = Files.readString(file);
        var fields = Json.parseObject(json);
        var owner = fields.getOrDefault("prefix", prefix);
        if (!prefix.equals(owner)) throw new IllegalArgumentException(file + " belongs to the folder " + owner);
        Json.asObject(fields.get("keys"));
        return of(json, fields);
    }

    private static Content of(String json, Map<String, Object> fields) {
        return new Content(json, Json.as(String.class, fields.get("version")), Json.as(Boolean.class, fields.get("candidate")));
    }

    boolean hasKeysOf(Content other) {
        var ours = Json.parseObject(json);
        var theirs = Json.parseObject(other.json);
        return Stream.of("keys", "keys_base64").allMatch(name -> Objects.equals(ours.get(name), theirs.get(name)));
    }

    Folder folder() {
        return new Folder(Json.parseObject(json));
    }

    /** Replaces a file atomically. Only its owner can read it, because a configuration may contain secrets. */
    void save(Path file) throws IOException {
        var name = file.getFileName().toString().codePoints().limit(50).toArray(); // the whole name must fit into 255 bytes
        var temporary = Files.createTempFile(file.getParent(), new String(name, 0, name.length), ".new");
        try {
            Files.writeString(temporary, json, StandardOpenOption.WRITE, StandardOpenOption.SYNC);
            Files.move(temporary, file, StandardCopyOption.ATOMIC_MOVE);
        } finally {
            Files.deleteIfExists(temporary);
        }
    }
}
