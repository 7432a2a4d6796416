package io.github.kvorum;

import java.util.List;
import java.util.Optional;

/** Reads elections. A candidate is a {@link Lock} with a value. */
final class Election {
    private Election() {}

    /** Returns the value of the holder of a lock. A key that only blocks the lock is not a leader. */
    static Optional<String> readLeader(Transport transport, String name) throws Kvorum.Failure, InterruptedException {
        Arguments.checkLock(name);
        List<?> holders = Json.as(List.class, transport.sendForJson(new Request("GET", Request.pathOf("locks", name))).get("holders"));
        if (holders.isEmpty()) return Optional.empty();
        var holder = Json.asObject(holders.get(0));
        if (Boolean.TRUE.equals(holder.get("foreign"))) return Optional.empty();
        var value = Json.as(String.class, holder.getOrDefault("value", ""));
        if (value.contains("\ufffd")) { // the server puts it in the place of other bytes than UTF-8
            throw Text.refusal("the value of the leader", "getBytes with the key " + holder.get("key"));
        }
        return Optional.of(value);
    }
}
