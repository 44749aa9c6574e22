package dev.leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/** Loads the native library. No static initializer does, so a failure is an ordinary exception. */
final class NativeLibrary {
  private static final String PATH = "leasehold.native.path";
  private static final String DIRECTORY = "leasehold.native.dir";
  private static final String FILE = System.mapLibraryName("leasehold_jvm");
  private static final String PREFIX = "leasehold-native-";
  private static final long MINUTE_MILLIS = 60_000;

  private static boolean isLoaded;

  private NativeLibrary() {}

  static synchronized void load() {
    if (isLoaded) {
      return;
    }
    String path = System.getProperty(PATH);
    try {
      if (path == null) {
        loadFromJar(Platform.current());
      } else {
        loadInstalled(path);
      }
    } catch (IllegalCallerException denied) {
      throw new NativeLibraryException(
          "the JVM does not allow Leasehold to load its native library",
          "start it with --enable-native-access=ALL-UNNAMED, or on the module path with"
              + " --enable-native-access=dev.leasehold");
    }
    isLoaded = true;
  }

  @SuppressWarnings("restricted") // load() explains a denial
  private static void loadInstalled(String path) {
    String found;
    try {
      System.load(new File(path).getAbsolutePath());
      found = new String(Native.version(), UTF_8);
    } catch (UnsatisfiedLinkError error) {
      throw new NativeLibraryException(
          "cannot load " + path + ": " + error.getMessage(),
          "set %s to a copy of %s from the jar, which only one class loader may use, or unset it"
              .formatted(PATH, resource(Platform.current())));
    }
    String expected = version();
    if (!found.equals(expected)) {
      throw new NativeLibraryException(
          "%s has version %s, but the jar has version %s".formatted(path, found, expected),
          "replace it with " + resource(Platform.current()) + " from the jar, and restart");
    }
  }

  private static void loadFromJar(String platform) {
    if (NativeLibrary.class.getResource("/" + resource(platform)) == null) {
      throw new NativeLibraryException(
          "this jar has no native library for " + platform,
          "build one with `cargo build --release -p leasehold-jvm`, and set " + PATH + " to it");
    }
    List<String> attempts = new ArrayList<>();
    for (String directory : directories()) {
      try {
        extractAndLoad(resource(platform), Path.of(directory).toAbsolutePath());
        return;
      } catch (IOException | InvalidPathException | UnsatisfiedLinkError failure) {
        attempts.add(directory + " (" + failure + ")");
      }
    }
    throw new NativeLibraryException(
        "cannot load the native library for " + platform + " from " + String.join(", ", attempts),
        "set %s to a writable directory that is not mounted noexec, or %s to a copy of %s from the jar"
            .formatted(DIRECTORY, PATH, resource(platform)));
  }

  private static List<String> directories() {
    String cache = System.getenv("XDG_CACHE_HOME");
    String home = System.getProperty("user.home", "");
    if (cache == null && new File(home).isAbsolute()) {
      cache = home + File.separator + ".cache";
    }
    return Stream.<@Nullable String>of(
            System.getProperty(DIRECTORY), System.getProperty("java.io.tmpdir"), cache)
        .filter(Objects::nonNull)
        .toList();
  }

  /** Each class loader needs its own copy. Deleting it at once means that a crash leaves none. */
  @SuppressWarnings("restricted")
  private static void extractAndLoad(String resource, Path parent) throws IOException {
    if (!Files.isDirectory(parent)) {
      Files.createDirectories(parent);
    }
    Path directory = Files.createTempDirectory(parent, PREFIX);
    try (InputStream library = open(resource)) {
      Files.copy(library, directory.resolve(FILE));
      System.load(directory.resolve(FILE).toString());
    } finally {
      if (!delete(directory.toFile())) {
        deleteEarlierCopies(parent.toFile());
      }
    }
  }

  /** Windows cannot delete a library that is in use. A new copy may be about to be loaded. */
  private static void deleteEarlierCopies(File parent) {
    long limit = System.currentTimeMillis() - MINUTE_MILLIS;
    File[] copies = parent.listFiles(it -> it.getName().startsWith(PREFIX));
    for (File copy : copies == null ? new File[0] : copies) {
      var _ = copy.lastModified() < limit && delete(copy);
    }
  }

  private static boolean delete(File directory) {
    var _ = new File(directory, FILE).delete();
    return directory.delete();
  }

  private static String resource(String platform) {
    return "META-INF/leasehold/" + platform + "/" + FILE;
  }

  private static String version() {
    try (InputStream version = open("META-INF/leasehold/version")) {
      return new String(version.readAllBytes(), UTF_8).strip();
    } catch (IOException failure) {
      throw new NativeLibraryException(failure.toString(), "keep the jar's META-INF/leasehold");
    }
  }

  /** A stream also works in Spring Boot's nested jars. */
  private static InputStream open(String resource) throws IOException {
    InputStream stream = NativeLibrary.class.getResourceAsStream("/" + resource);
    if (stream == null) {
      throw new IOException("the jar has no " + resource);
    }
    return stream;
  }
}
