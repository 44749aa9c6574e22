package dev.leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.tools.ToolProvider;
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

  @Test
  void theSamplesRun(@TempDir Path folder) throws Exception {
    var body = new StringBuilder();
    for (String page : List.of("README.md", "docs/java.md")) {
      String text = Files.readString(Path.of("../../..", page));
      for (Matcher it = Pattern.compile("(?s)```java\n(.*?)```").matcher(text); it.find(); ) {
        body.append("try (var own = locks = Leasehold.connect(\"redis://127.0.0.1:6379\")) {\n");
        body.append(it.group(1)).append("}\n");
      }
    }
    String samples = body.toString().replace("redis://127.0.0.1:6379", redis());
    Path source = Files.writeString(folder.resolve("Samples.java"), PROGRAM.formatted(samples));
    String[] arguments = {
      "-proc:none", "-encoding", "UTF-8", "-cp", Jvm.CLASS_PATH, source.toString()
    };
    assertThat(ToolProvider.getSystemJavaCompiler().run(null, null, null, arguments)).isZero();
    try (var loader = new URLClassLoader(new URL[] {folder.toUri().toURL()})) {
      loader.setDefaultAssertionStatus(true);
      var program = (Callable<?>) loader.loadClass("Samples").getConstructor().newInstance();
      // The cron job runs only on weekday mornings.
      assertThat((Integer) program.call()).isBetween(7, 8);
    }
  }

  @Test
  void theManualNamesThisVersion() throws Exception {
    assertThat(Files.readString(Path.of("../../../docs/java.md")))
        .contains("<version>" + new String(Native.version(), UTF_8) + "</version>");
  }
}
