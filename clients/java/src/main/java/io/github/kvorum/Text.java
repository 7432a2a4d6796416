package io.github.kvorum;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.util.Optional;

/** Decodes UTF-8, and refuses other bytes, which String's constructor would silently replace. */
final class Text {
    private Text() {}

    static Optional<String> of(byte[] bytes) {
        try {
            return Optional.of(UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString());
        } catch (CharacterCodingException e) {
            return Optional.empty();
        }
    }

    static String require(byte[] bytes, String what, String binaryVariant) {
        return of(bytes).orElseThrow(() -> refusal(what, binaryVariant));
    }

    static IllegalArgumentException refusal(String what, String binaryVariant) {
        return new IllegalArgumentException(what + " is not UTF-8 text; use " + binaryVariant);
    }
}
