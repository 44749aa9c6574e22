package dev.leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.regex.Pattern;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Compiles and runs each Java sample of the manual and the README, with a client of its own. */
class DocsTest extends Fixture {
  private static final String PROGRAM =
      """
      import dev.leasehold.*;
      import dev.leasehold.micrometer.*;
      import io.micrometer.core.instrument.*;
      import java.time.*;
      import java.util.*;
      import java.util.concurrent.*;

      public class Samples implements Callable<Integer> {
        final MeterRegistry registry = new io.micrometer.core.instrument.simple.SimpleMeterRegistry();
        int charges;

        void charge(long token) { charges++; }

        CompletableFuture<String> sendAsync(long token) { return CompletableFuture.supplyAsync(() -> "sent"); }

        Leasehold locks;

        public Integer call() throws Exception {
          %s
          return charges;
        }
      }
      """;

  /** Holds a lock until the test proceeds. Its second call waits until the drain ends it. */
  private static final String SERVICE =
      """
      import dev.leasehold.*;
      import java.time.Duration;

      public class Service {
        public static void main(String[] arguments) throws Exception {
          Leasehold locks = Leasehold.connect("%s");
          %s
          try (Guard guard = locks.lock("job").acquire()) {
            System.out.println("working");
            try {
              locks.lock("job").acquire();
            } catch (StoreUnavailableException draining) {
              System.out.println("draining");
            }
            System.in.read();
          }
        }
      }
      """;

  @Test
  void theSamplesRun(@TempDir Path folder) throws Exception {
    var body = new StringBuilder();
    var pages = List.of("README.md", "docs/java.md", "docs/service.md", "docs/stores/memory.md");
    for (String page : pages) {
      for (String sample : blocks(page, "java")) {
        if (!sample.contains("void main()") && !sample.contains("addShutdownHook")) {
          body.append("try (var own = locks = Leasehold.connect(\"redis://127.0.0.1:6379\")) {\n");
          body.append(sample).append("}\n");
        }
      }
    }
    String samples = body.toString().replace("redis://127.0.0.1:6379", redis());
    Path source = Files.writeString(folder.resolve("Samples.java"), PROGRAM.formatted(samples));
    String[] arguments = {
      "-proc:none", "-encoding", "UTF-8", "-cp", Jvm.CLASS_PATH, source.toString()
    };
    assertThat(ToolProvider.getSystemJavaCompiler().run(null, null, null, arguments)).isZero();
    Leasehold colleague = client(it -> it.prefix("lock:"));
    closeLater(colleague.lock("exports/running").acquire());
    try (var loader = new URLClassLoader(new URL[] {folder.toUri().toURL()})) {
      loader.setDefaultAssertionStatus(true);
      var program = (Callable<?>) loader.loadClass("Samples").getConstructor().newInstance();
      // The cron job runs only on weekday mornings.
      assertThat((Integer) program.call()).isBetween(6, 7);
    }
    // A sample lists this lock, and must not release it.
    assertThat(colleague.inspect("exports/running").holders()).hasSize(1);
  }

  @Test
  void theFirstProgramPrintsItsTokenOrTheHolder(@TempDir Path folder) throws Exception {
    String program = blocks("docs/java.md", "java").get(0);
    List<String> shown = blocks("docs/java.md", "text");
    Path source = folder.resolve("Example.java");
    Files.writeString(source, program.replace("redis://127.0.0.1:6379", redis()));
    ProcessBuilder command = Jvm.java(List.of("-cp", Jvm.CLASS_PATH, source.toString()));
    assertThat(Jvm.run(command)).containsPattern(shown.get(0).strip().replaceAll("\\d+", "[0-9]+"));
    Leasehold rival = client(it -> it.prefix("lock:"));
    closeLater(rival.lock("invoices/42").acquire());
    String holder = rival.inspect("invoices/42").holders().get(0).description();
    assertThat(Jvm.run(command))
        .contains(shown.get(1).strip().replace("process 4242 on web-1", holder))
        .doesNotContain("charging");
  }

  @Test
  @Tag("deep")
  void theShutdownHookLetsTheWorkFinish(@TempDir Path folder) throws Exception {
    String url = redis() + "?prefix=" + prefix;
    String program = SERVICE.formatted(url, blocks("docs/service.md", "java").get(0));
    Path source = Files.writeString(folder.resolve("Service.java"), program);
    Jvm service = closeLater(new Jvm(Jvm.java(List.of("-cp", Jvm.CLASS_PATH, source.toString()))));
    service.expect("working");
    service.signal("TERM");
    service.expect("draining");
    assertThat(locks.inspect("job").holders()).hasSize(1);
    service.proceed();
    assertThat(service.expect("still held:")).isEqualTo("[]");
    assertThat(locks.inspect("job").holders()).isEmpty();
  }

  @Test
  void theManualNamesThisVersion() throws Exception {
    assertThat(Files.readString(Path.of("../../../docs/java.md")))
        .contains("<version>" + new String(Native.version(), UTF_8) + "</version>");
  }

  private static List<String> blocks(String page, String language) throws Exception {
    String text = Files.readString(Path.of("../../..", page));
    Pattern block = Pattern.compile("(?s)```" + language + "\n(.*?)```");
    return block.matcher(text).results().map(it -> it.group(1)).toList();
  }
}
