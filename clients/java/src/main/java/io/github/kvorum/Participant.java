package io.github.kvorum;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.net.http.HttpResponse;
import java.util.UUID;

/**
 * Identifies one call of follow or register, so that the server can merge the processes of a machine that use one name. It is not
 * safe for concurrent use.
 */
final class Participant {
    private final String id = UUID.randomUUID().toString();
    private String group = "";

    /** Adds the identity to a request. */
    Request sign(Request request) {
        var fields = "host=" + encode(ThisProcess.HOST) + "&id=" + id + "&name=" + encode(ThisProcess.NAME);
        return request.header("Kvorum-Process", group.isEmpty() ? fields : fields + "&group=" + encode(group));
    }

    /** Keeps the group that a response names, for later requests. */
    void remember(HttpResponse<?> response) {
        group = response.headers().firstValue("Kvorum-Group").filter(value -> !value.isEmpty()).orElse(group);
    }

    private static String encode(String text) {
        return URLEncoder.encode(text, UTF_8);
    }
}
