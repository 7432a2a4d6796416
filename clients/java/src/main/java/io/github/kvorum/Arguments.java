package io.github.kvorum;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;

/**
 * Checks the arguments of background work, whose rejection by the server could only be logged. The checks accept everything that
 * the server accepts.
 */
final class Arguments {
    private static final Pattern LABEL = Pattern.compile("[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?");
    private static final Pattern HOST_LABEL = Pattern.compile("\\w([\\w-]{0,61}\\w)?");
    private static final Pattern QUEUE = Pattern.compile("\\w[\\w.-]{0,127}");
    private static final Pattern VISIBLE = Pattern.compile("[^\\p{IsWhite_Space}\\p{Cc}]");
    private static final Pattern ADDRESS = Pattern.compile("(?:\\[([^\\[\\]]+)]|([^:\\[\\]]+)):(\\d+)");
    private static final Pattern IPV4 = Pattern.compile("((25[0-5]|2[0-4]\\d|1\\d\\d|[1-9]?\\d)(\\.(?!$)|$)){4}");
    private static final Pattern IPV6 = Pattern.compile("(\\p{XDigit}{0,4}:){2,8}(\\p{XDigit}{0,4}|" + IPV4 + ")"); // loosely
    private static final String RELEASES = "/kvorum/releases/";

    private Arguments() {}

    static void checkLabel(String what, String name) {
        require(matches(LABEL, what, name), what, name, "use 1 to 63 lowercase letters, digits and inner hyphens");
    }

    static void checkQueue(String queue) {
        require(matches(QUEUE, "queue", queue), "queue", queue,
            "use 1 to 128 letters, digits, '_', '-' and '.', and do not begin with '-' or '.'");
    }

    static void checkFolder(String prefix) {
        require(present("folder", prefix).endsWith("/"), "folder", prefix, "it must end with a slash");
        require(!RELEASES.startsWith(prefix) && !prefix.startsWith(RELEASES), "folder", prefix, "it must not overlap " + RELEASES);
        require(!prefix.contains("/.release/"), "folder", prefix, "the name .release is reserved");
    }

    static void checkMachine(String machine) {
        require(VISIBLE.matcher(present("machine", machine)).find(), "machine", machine, "it must not be empty");
    }

    static void checkAddress(String addr) {
        var parts = ADDRESS.matcher(present("address", addr));
        require(parts.matches(), "address", addr, "use HOST:PORT, such as 10.0.0.1:80");
        double port = Double.parseDouble(parts.group(3)); // it may have any number of digits
        require(port >= 1 && port <= 65535, "address", addr, "the port must be a number from 1 to 65535");
        var host = Objects.requireNonNullElse(parts.group(1), parts.group(2));
        if (isHostName(host)) return;
        var ip = parseIp(host);
        require(ip != null, "address", addr, "the host must be an IP address or a DNS name");
        require(!ip.isAnyLocalAddress(), "address", addr, "other machines cannot connect to it");
    }

    /** Returns a copy of the tags of a machine. */
    static List<String> machineTags(Collection<String> tags) {
        var copy = copyTags(tags, 32);
        copy.forEach(tag -> checkLabel("tag", tag));
        return copy;
    }

    /** Returns a copy of the tags of an instance. */
    static List<String> instanceTags(Collection<String> tags) {
        var copy = copyTags(tags, 64);
        copy.forEach(tag -> require(!tag.isEmpty() && isLine(tag), "tag", tag, "use one line of 1 to 1024 bytes"));
        return copy;
    }

    static void checkWeight(int weight) {
        require(weight >= 1 && weight <= 65535, "weight", weight, "use a number from 1 to 65535");
    }

    /** Returns the metadata of an instance as KEY=VALUE. */
    static List<String> metaPairs(Map<String, String> meta) {
        if (present("meta", meta).size() > 64) throw new IllegalArgumentException("meta must have at most 64 keys");
        meta.forEach((key, value) -> {
            boolean isName = !present("key of meta", key).isEmpty() && !key.contains("=");
            require(isName && isLine(key), "key of meta", key, "use one line of 1 to 1024 bytes, without '='");
            require(isLine(present("value of meta", value)), "value of meta", value, "use one line of at most 1024 bytes");
        });
        return meta.entrySet().stream().map(pair -> pair.getKey() + "=" + pair.getValue()).toList();
    }

    static void checkTtl(Duration ttl) {
        boolean isValid = present("TTL", ttl).getNano() == 0 && ttl.getSeconds() >= 2 && ttl.getSeconds() <= 86400;
        require(isValid, "TTL", ttl, "use a whole number of seconds from 2 to 86400");
    }

    static void checkLock(String name) {
        require(!present("name of a lock", name).isEmpty(), "name of a lock", name, "it must not be empty");
    }

    static void checkMinHold(Duration time) {
        require(!present("minimum hold", time).isNegative(), "minimum hold", time, "it must not be negative");
    }

    static void checkWait(Duration wait) {
        require(!present("wait", wait).isNegative(), "wait", wait, "it must not be negative");
    }

    static <T> T present(String what, T value) {
        return Objects.requireNonNull(value, "the " + what + " must not be null");
    }

    private static List<String> copyTags(Collection<String> tags, int limit) {
        if (present("tags", tags).size() > limit) throw new IllegalArgumentException("there must be at most " + limit + " tags");
        return tags.stream().map(tag -> present("tag", tag)).toList();
    }

    private static boolean isLine(String text) {
        return text.chars().noneMatch(Character::isISOControl) && text.getBytes(UTF_8).length <= 1024;
    }

    private static boolean isHostName(String host) {
        var labels = (host.endsWith(".") ? host.substring(0, host.length() - 1) : host).split("\\.", -1);
        return host.length() <= 253 && Arrays.stream(labels).allMatch(HOST_LABEL.asMatchPredicate())
            && !labels[labels.length - 1].matches("\\d+");
    }

    /** Returns null unless the text is an IP address without a zone. InetAddress looks up neither of the two forms that it gets. */
    private static InetAddress parseIp(String text) {
        try {
            if (IPV4.matcher(text).matches()) return InetAddress.getByName(text);
            return IPV6.matcher(text).matches() ? InetAddress.getByName("[" + text + "]") : null;
        } catch (UnknownHostException e) {
            return null;
        }
    }

    private static boolean matches(Pattern pattern, String what, String text) {
        return pattern.matcher(present(what, text)).matches();
    }

    private static void require(boolean isValid, String what, Object value, String remedy) {
        if (!isValid) throw new IllegalArgumentException("the %s \"%.70s\" is not valid: %s".formatted(what, value, remedy));
    }
}
