package io.github.kvorum;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.kvorum.Enqueued.Status;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.StringJoiner;
import java.util.UUID;
import java.util.regex.Pattern;

/** Adds jobs in few requests. Each is sent once the outcome of the previous one is known, so that the jobs keep their order. */
final class Batch {
    private static final int JOBS_MAX = 500;
    private static final int BYTES_MAX = 512 << 10;
    private static final Pattern JOB_INDEX = Pattern.compile("(?<=jobs\\[)\\d{1,9}(?=])");

    private final Transport transport;
    private final String path;
    private final List<Job> jobs;
    private final String prefix = UUID.randomUUID().toString();
    private final List<Enqueued> results = new ArrayList<>();

    Batch(Transport transport, String queue, List<Job> jobs) {
        this.transport = transport;
        this.path = Request.pathOf("queues", queue);
        this.jobs = List.copyOf(jobs);
    }

    List<Enqueued> send() throws EnqueueException, InterruptedException {
        Kvorum.Failure cause = null;
        while (results.size() < jobs.size() && cause == null) {
            int count = fitting();
            try {
                sendBatch(count);
            } catch (Kvorum.Failure e) {
                cause = e;
                fail(count, e instanceof RejectedException ? Status.REFUSED : Status.UNCERTAIN, renumber(e.getMessage()));
            }
        }
        fail(jobs.size() - results.size(), Status.REFUSED, "it was not sent, because an earlier request has failed");
        for (int i = 0; i < results.size(); i++) {
            var result = results.get(i);
            if (result.id() == 0) {
                var status = result.status().name().toLowerCase(Locale.ROOT);
                throw new EnqueueException("job " + i + " is the first that is " + status + ": " + result.error(), List.copyOf(results), cause);
            }
        }
        return List.copyOf(results);
    }

    /** Names an invalid job by its index in the call. The server knows only its index in the request. */
    private String renumber(String message) {
        return JOB_INDEX.matcher(message).replaceFirst(index -> String.valueOf(results.size() + Integer.parseInt(index.group())));
    }

    /** Returns how many jobs fit into the next request. */
    private int fitting() {
        int first = results.size();
        int count = 0;
        for (int size = 0; first + count < jobs.size() && count < JOBS_MAX; count++) {
            size += jobs.get(first + count).body.length;
            if (size > BYTES_MAX) break;
        }
        return count;
    }

    private void sendBatch(int count) throws Kvorum.Failure, InterruptedException {
        var body = new StringJoiner(",", "{\"jobs\":[", "]}");
        for (int i = results.size(); i < results.size() + count; i++) {
            var job = jobs.get(i);
            body.add("{\"body_base64\":\"" + Base64.getEncoder().encodeToString(job.body) + "\",\"delay_seconds\":" + job.delaySeconds
                + ",\"attempts\":" + job.attempts + ",\"id\":" + quote(id(i)) + ",\"id_ttl_seconds\":" + idSeconds(job) + "}");
        }
        var response = transport.sendForJson(new Request("POST", path + "/jobs").asWrite().body(body.toString().getBytes(UTF_8)));
        for (Object element : Json.as(List.class, response.get("results"))) { // the next request has the jobs without a result
            var result = Json.asObject(element);
            if (result.get("status").equals("refused")) fail(1, Status.REFUSED, String.valueOf(result.get("error")));
            else add(Json.asLong(result.get("id")), result.get("status").equals("duplicate"));
        }
    }

    /** Unlike the idempotency key, an ID also recognizes a repetition after a cutover. */
    private String id(int index) {
        return jobs.get(index).id == null ? prefix + index : jobs.get(index).id;
    }

    private static long idSeconds(Job job) {
        return job.id == null ? Timing.RETRY.plusMinutes(1).toSeconds() : 600;
    }

    private void add(long number, boolean isDuplicate) {
        boolean hasOwnId = jobs.get(results.size()).id != null; // only a repetition duplicates a generated ID
        results.add(new Enqueued(isDuplicate && hasOwnId ? Status.DUPLICATE : Status.ADDED, number, ""));
    }

    private void fail(int count, Status status, String error) {
        results.addAll(Collections.nCopies(count, new Enqueued(status, 0, error)));
    }

    private static String quote(String text) {
        var quoted = new StringBuilder("\"");
        for (char c : text.toCharArray()) {
            quoted.append(c < ' ' || c == '"' || c == '\\' ? String.format("\\u%04x", (int) c) : String.valueOf(c));
        }
        return quoted.append('"').toString();
    }
}
