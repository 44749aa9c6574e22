package dev.leasehold.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.leasehold.Leasehold;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import javax.sql.DataSource;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.provider.jdbctemplate.JdbcTemplateLockProvider;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.awaitility.Awaitility;
import org.springframework.context.annotation.Bean;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;

/** An application in a JVM of its own, which answers each line of its input. */
final class Node implements AutoCloseable {
  private static final BufferedReader INPUT =
      new BufferedReader(new InputStreamReader(System.in, UTF_8));

  private final Process process;
  private final BufferedReader output;

  /** Its first answer. */
  final String greeting;

  Node(String store, Class<?>... beans) throws IOException {
    this(
        Node.class, Stream.concat(Stream.of(store), Stream.of(beans).map(Class::getName)).toList());
  }

  Node(Class<?> main, List<String> arguments) throws IOException {
    var words = new ArrayList<String>();
    words.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
    words.addAll(List.of("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"));
    words.addAll(List.of("-cp", System.getProperty("java.class.path"), main.getName()));
    words.addAll(arguments);
    process = new ProcessBuilder(words).redirectErrorStream(true).start();
    output = process.inputReader(UTF_8);
    greeting = answer();
  }

  void send(String command) throws IOException {
    process.getOutputStream().write((command + "\n").getBytes(UTF_8));
    process.getOutputStream().flush();
  }

  String answer() throws IOException {
    for (String line; (line = output.readLine()) != null; System.out.println(line)) {
      if (line.startsWith("> ")) {
        return line.substring(2);
      }
    }
    throw new AssertionError("the node has ended");
  }

  String ask(String command) throws IOException {
    send(command);
    return answer();
  }

  void signal(String name) throws Exception {
    new ProcessBuilder("sh", "-c", "kill -" + name + " " + process.pid()).start().waitFor();
  }

  void kill() {
    process.destroyForcibly().onExit().join();
  }

  @Override
  public void close() {
    kill();
  }

  public static void main(String[] arguments) throws Exception {
    var beans = new ArrayList<Class<?>>(List.of(Task.class));
    for (String name : List.of(arguments).subList(1, arguments.length)) {
      beans.add(Class.forName(name));
    }
    try (var context =
        Application.start(
            beans,
            "leasehold.url=" + arguments[0],
            "leasehold.default-ttl=6s",
            "leasehold.shedlock.fast-recovery=true")) {
      Awaitility.await()
          .forever()
          .ignoreExceptions()
          .untilAsserted(context.getBean(Leasehold.class)::ping);
      System.out.println("> ready");
      for (String command; (command = INPUT.readLine()) != null; ) {
        if (command.equals("tick")) {
          System.out.println(context.getBean(Task.class).run() == null ? "> skipped" : "> done");
        } else {
          var initiator = context.getBean(LockRegistryLeaderInitiator.class);
          System.out.println("> " + initiator.getContext().isLeader());
        }
      }
    }
  }

  static class Task {
    /** Runs until the next line. */
    @SchedulerLock(name = "task")
    public String run() throws IOException {
      System.out.println("> running");
      return INPUT.readLine();
    }
  }

  static class OldProvider {
    @Bean
    LockProvider lockProvider(DataSource dataSource) {
      return new JdbcTemplateLockProvider(dataSource);
    }
  }
}
