package dev.leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.List;
import org.jspecify.annotations.Nullable;

/** The functions of the native library. {@code bindings/jvm/src} documents them. */
final class Native {
  /** The handle for operations that concern no object. */
  static final long LIBRARY = 0;

  private Native() {}

  /** Performs an operation, which never blocks, and returns its value or throws its failure. */
  static Json call(long handle, String... request) {
    byte[] bytes = call(handle, Json.encode(List.of(request)).getBytes(UTF_8));
    if (bytes == null) {
      return Json.NULL;
    }
    Json reply = Json.parse(new String(bytes, UTF_8));
    if (bytes[0] == '{') {
      throw Failures.toException(reply);
    }
    return reply.at(0);
  }

  /** Forgets an object. That cancels a call. Does nothing if the object is unknown. */
  static void remove(long handle) {
    call(handle, "remove");
  }

  static native byte[] version();

  static native long @Nullable [] poll();

  private static native byte @Nullable [] call(long handle, byte[] request);
}
