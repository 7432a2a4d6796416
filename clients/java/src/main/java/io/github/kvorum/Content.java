package io.github.kvorum;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;

/** A response to the poll of a folder. The cache file has the same format. */
record Content(String json, String version, boolean candidate) {
    static Content parse(String json) {
        var fields = Json.parseObject(json);
        return new Content(json, Json.as(String.class, fields.get("version")), Json.as(Boolean.class, fields.get("candidate")));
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
