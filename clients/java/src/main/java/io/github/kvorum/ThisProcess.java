package io.github.kvorum;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.file.Files;
import java.nio.file.Path;

/** Describes this process to operators. */
final class ThisProcess {
    static final String HOST = host();

    /** PROGRAM on HOST (PID N), in at most 200 bytes. */
    static final String NAME = cut(program() + " on " + HOST + " (PID " + ProcessHandle.current().pid() + ")", 200);

    private ThisProcess() {}

    /** Prefers the kernel's name, because InetAddress also resolves it, which may be slow or fail. */
    private static String host() {
        try {
            return Files.readAllLines(Path.of("/proc/sys/kernel/hostname")).get(0);
        } catch (IOException | RuntimeException notLinux) {
            try {
                return InetAddress.getLocalHost().getHostName();
            } catch (UnknownHostException e) {
                return String.valueOf(e.getMessage()).split(":")[0]; // the message begins with the name
            }
        }
    }

    /** Returns the main class, or the name of the jar or source file. The arguments may be secret. */
    private static String program() {
        var words = System.getProperty("sun.java.command", "java").split(" ", 3);
        var program = words[0].startsWith("jdk.compiler/") && words.length > 1 ? words[1] : words[0];
        return program.replaceFirst(".*[/\\\\]", "");
    }

    private static String cut(String text, int bytes) {
        var characters = CharBuffer.wrap(text);
        UTF_8.newEncoder().encode(characters, ByteBuffer.allocate(bytes), true);
        return text.substring(0, characters.position());
    }
}
