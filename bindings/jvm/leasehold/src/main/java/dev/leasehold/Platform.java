package dev.leasehold;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Locale;
import java.util.stream.Stream;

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
    try (Stream<String> mappings = Files.lines(Path.of("/proc/self/maps"), ISO_8859_1)) {
      return mappings.anyMatch(it -> it.contains("/ld-musl-") || it.contains("/libc.musl-"));
    } catch (IOException notLinux) {
      return false;
    }
  }
}
