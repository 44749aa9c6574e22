package dev.leasehold;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.io.File;
import java.lang.ref.WeakReference;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.slf4j.LoggerFactory;

class LoadingTest {
  private static final String LIBRARY = System.mapLibraryName("leasehold_jvm");

  @TempDir Path folder;

  /** Prints why it cannot take a lock, or else where the library was loaded from. */
  public static final class Probe {
    public static void main(String[] arguments) throws Exception {
      try (Leasehold locks = Leasehold.builder("memory:").listener(event -> {}).build()) {
        locks.lock("a").run(Guard::check);
        System.out.println("locked\n" + Files.readString(Path.of("/proc/self/maps")));
      } catch (NativeLibraryException failure) {
        System.out.println("refused: " + failure.getMessage());
      }
    }
  }

  @ParameterizedTest
  @CsvSource({
    "Linux, amd64, false, linux-x86_64",
    "Linux, amd64, true, linux-x86_64-musl",
    "Linux, aarch64, false, linux-aarch64",
    "Linux, aarch64, true, linux-aarch64-musl",
    "Mac OS X, x86_64, false, macos-x86_64",
    "Mac OS X, aarch64, false, macos-aarch64",
    "Windows Server 2022, amd64, false, windows-x86_64"
  })
  void platformsHaveTheNamesOfTheirFolders(String os, String cpu, boolean isMusl, String name) {
    assertThat(Platform.name(os, cpu, isMusl)).isEqualTo(name);
  }

  @Test
  void aFailureToLoadGivesTheRemedy() throws Exception {
    assertThat(probe("-Dos.arch=vax"))
        .contains("refused", "-vax", "cargo build", "leasehold.native.path");
    Path missing = folder.resolve("missing");
    assertThat(probe("-Dleasehold.native.path=" + missing))
        .contains("refused", missing.toString(), LIBRARY);
  }

  @Test
  @Tag("deep")
  void anInstalledLibraryMustHaveTheVersionOfTheJar() throws Exception {
    Path library =
        classes(Leasehold.class)
            .resolve("META-INF/leasehold")
            .resolve(Platform.current())
            .resolve(LIBRARY);
    Path version = Files.createDirectories(folder.resolve("META-INF/leasehold")).resolve("version");
    Files.writeString(version, "0.0.1");
    assertThat(
            probe(
                "-Dleasehold.native.path=" + library,
                "-cp",
                folder + File.pathSeparator + Jvm.CLASS_PATH))
        .contains("refused", "the jar has version 0.0.1");
  }

  @Test
  @EnabledOnOs(OS.LINUX)
  void anInstalledLibraryNeedsNoWritableDirectory() throws Exception {
    Path library =
        classes(Leasehold.class)
            .resolve("META-INF/leasehold")
            .resolve(Platform.current())
            .resolve(LIBRARY);
    assertThat(probe("-Dleasehold.native.path=" + library)).contains("locked", library.toString());
  }

  @Test
  @EnabledOnOs(OS.LINUX)
  void aNoexecTemporaryDirectoryIsSkipped() throws Exception {
    Path noexec = Files.createDirectory(folder.resolve("noexec"));
    Path cache = folder.resolve("cache");
    assertThat(probeWithNoexec(noexec, cache)).contains("locked", cache + "/leasehold-native-");
    assertThat(cache).isEmptyDirectory();
    assertThat(probeWithNoexec(noexec, noexec.resolve("cache")))
        .contains("refused", noexec + " (", noexec + "/cache (", "leasehold.native.dir", "noexec");
  }

  @Test
  void deniedNativeAccessNamesTheFlag() throws Exception {
    assertThat(probe("--illegal-native-access=deny")).contains("refused", "--enable-native-access");
  }

  @Test
  void itLoadsFromTheModulePathWithOnlySlf4j() throws Exception {
    String source =
        """
        class Main {
          public static void main(String[] arguments) throws Exception {
            try (var locks = dev.leasehold.Leasehold.connect("memory:")) {
              locks.lock("a").run(guard -> System.out.println("in " + guard.getClass().getModule()));
            }
          }
        }
        """;
    Path main = Files.writeString(folder.resolve("Main.java"), source);
    assertThat(
            ToolProvider.getSystemJavaCompiler()
                .run(null, null, null, "-proc:none", main.toString()))
        .isZero();
    String modules = classes(Leasehold.class) + File.pathSeparator + classes(LoggerFactory.class);
    assertThat(
            Jvm.run(
                Jvm.java(
                    List.of(
                        "-p",
                        modules,
                        "--add-modules=dev.leasehold",
                        "--enable-native-access=dev.leasehold",
                        "--illegal-native-access=deny",
                        "-cp",
                        folder.toString(),
                        "Main"))))
        .contains("in module dev.leasehold");
  }

  @Test
  @Tag("deep")
  @EnabledOnOs(OS.LINUX)
  void classLoadersAreCollectedAndTheirLibrariesStayMapped() throws Exception {
    assertThat(Jvm.run(Jvm.command(List.of(), Redeploying.class)))
        .contains("10 libraries are mapped");
  }

  static final class Redeploying {
    public static void main(String[] arguments) throws Exception {
      for (int i = 0; i < 10; i++) {
        WeakReference<ClassLoader> loader = deploy();
        Fixture.until(() -> {
          System.gc();
          return loader.refersTo(null);
        });
      }
      long count =
          Files.readAllLines(Path.of("/proc/self/maps")).stream()
              .filter(it -> it.contains(LIBRARY))
              .map(it -> it.substring(it.indexOf('/')))
              .distinct()
              .count();
      System.out.println(count + " libraries are mapped");
    }

    private static WeakReference<ClassLoader> deploy() throws Exception {
      var urls = new ArrayList<URL>();
      for (Class<?> type : List.of(Probe.class, Leasehold.class, LoggerFactory.class)) {
        urls.add(classes(type).toUri().toURL());
      }
      try (var loader =
          new URLClassLoader(urls.toArray(URL[]::new), ClassLoader.getPlatformClassLoader())) {
        loader
            .loadClass(Probe.class.getName())
            .getMethod("main", String[].class)
            .invoke(null, (Object) new String[0]);
        return new WeakReference<>(loader);
      }
    }
  }

  private static String probe(String... options) throws Exception {
    return Jvm.run(Jvm.command(List.of(options), Probe.class));
  }

  /** Mounts {@code noexec} in a namespace of the child's own. */
  private static String probeWithNoexec(Path noexec, Path cache) throws Exception {
    String script = "mount -t tmpfs -o noexec none \"$0\" && exec \"$@\"";
    var wrapper =
        List.of("unshare", "--map-root-user", "--mount", "sh", "-c", script, noexec.toString());
    assumeTrue(
        new ProcessBuilder(Stream.concat(wrapper.stream(), Stream.of("true")).toList())
                .start()
                .waitFor()
            == 0,
        "it needs user namespaces");
    ProcessBuilder command = Jvm.command(List.of("-Djava.io.tmpdir=" + noexec), Probe.class);
    command.command().addAll(0, wrapper);
    command.environment().put("XDG_CACHE_HOME", cache.toString());
    return Jvm.run(command);
  }

  private static Path classes(Class<?> type) throws Exception {
    return Path.of(type.getProtectionDomain().getCodeSource().getLocation().toURI());
  }
}
