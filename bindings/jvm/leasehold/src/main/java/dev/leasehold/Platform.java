package dev.leasehold;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.FileInputStream;
import java.io.IOException;
import java.util.Locale;

/** Names the platform as the folders in the jar do: {@code linux-x86_64-musl}, for example. */
final class Platform {
  private Platform() {}

  static String current() {
    return name(System.getProperty("os.name", ""), System.getProperty("os.arch", ""), isMusl());
  }

  static String name(String system, String architecture, boolean isMusl) {
    String os = system.toLowerCase(Locale.ROOT).replace("mac os x", "macos").split(" ", 2)[0];
    String cpu = architecture.replace("amd64", "x86_64").replace("arm64", "aarch64");
    return os + "-" + cpu + (isMusl ? "-musl" : "");
  }

  /** Asks the process and not the distribution, which can have both C libraries. */
  private static boolean isMusl() {
    // A channel would fail on a thread that is interrupted.
    try (var file = new FileInputStream("/proc/self/maps")) {
      String mappings = new String(file.readAllBytes(), ISO_8859_1);
      return mappings.contains("/ld-musl-") || mappings.contains("/libc.musl-");
    } catch (IOException notLinux) {
      return false;
    }
  }
}
