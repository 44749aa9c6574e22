package dev.leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import java.io.BufferedReader;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;

/** A child JVM of the same version, under {@code -Xcheck:jni}. */
final class Jvm implements AutoCloseable {
  static final String CLASS_PATH = System.getProperty("java.class.path");

  final Process process;
  private final BufferedReader output;

  Jvm(ProcessBuilder command) throws IOException {
    process = command.start();
    output = process.inputReader(UTF_8);
  }

  /** A command that runs {@code main}, with its errors among its output. */
  static ProcessBuilder command(List<String> options, Class<?> main, String... arguments) {
    var words = new ArrayList<>(List.of("-cp", CLASS_PATH));
    words.addAll(options);
    words.add(main.getName());
    words.addAll(List.of(arguments));
    return java(words);
  }

  static ProcessBuilder java(List<String> arguments) {
    var words = new ArrayList<String>();
    words.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
    words.addAll(List.of("-Xcheck:jni", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"));
    words.addAll(arguments);
    return new ProcessBuilder(words).redirectErrorStream(true);
  }

  /** The output of a command that succeeds. */
  static String run(ProcessBuilder command) throws Exception {
    try (var jvm = new Jvm(command)) {
      return jvm.finish();
    }
  }

  /** Skips to the line that begins with {@code prefix}, and returns the rest of that line. */
  String expect(String prefix) throws IOException {
    var skipped = new StringBuilder();
    for (String line; (line = output.readLine()) != null; skipped.append(line).append('\n')) {
      if (line.startsWith(prefix)) {
        return line.substring(prefix.length()).strip();
      }
    }
    throw new AssertionError("no line begins with " + prefix + ":\n" + skipped);
  }

  /** Lets a child go on that reads its input. */
  void proceed() throws IOException {
    process.getOutputStream().close();
  }

  void signal(String name) throws Exception {
    run(new ProcessBuilder("sh", "-c", "kill -" + name + " " + process.pid()));
  }

  String finish() throws Exception {
    String text = new Fixture.Task<>(() -> String.join("\n", output.lines().toList())).get();
    assertThat(process.waitFor()).as(text).isZero();
    assertThat(text).doesNotContain("in native method", "JNI local refs");
    return text;
  }

  @Override
  public void close() {
    process.destroyForcibly();
  }
}
