package dev.leasehold;

import static org.assertj.core.api.Assertions.assertThat;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Runs the leader of examples/leader. */
class EverydayTest extends Fixture {
  /** A term's first batch lasts until the loss, and the next term's until the test ends it. */
  private static final String BATCHES =
      """
      class Batches {
        static int count;

        static void process(Guard guard) throws Exception {
          System.out.println("term " + guard.fencingToken());
          if (count++ == 0) {
            guard.awaitLoss();
            return;
          }
          while (!Dispatcher.stopping) Thread.sleep(5);
          System.out.println("stopping");
          System.in.read();
          System.out.println("finished " + guard.isHeld());
        }
      }
      """;

  @Test
  @Tag("deep")
  void aLeaderStandsAgainAndFinishesItsBatch(@TempDir Path folder) throws Exception {
    String program = Files.readString(Path.of("../../../examples/leader/Dispatcher.java"));
    program = program.replace("redis://127.0.0.1:6379", redis() + "?prefix=" + prefix);
    Path source = Files.writeString(folder.resolve("Dispatcher.java"), program + BATCHES);
    Jvm leader = closeLater(new Jvm(Jvm.java(List.of("-cp", Jvm.CLASS_PATH, source.toString()))));
    long first = Long.parseLong(leader.expect("term"));
    revoke("dispatcher");
    assertThat(Long.parseLong(leader.expect("term"))).isGreaterThan(first);

    leader.signal("TERM");
    leader.expect("stopping");
    leader.proceed();
    assertThat(leader.expect("finished")).isEqualTo("true");
    leader.process.waitFor();
    assertThat(locks.inspect("dispatcher").holders()).isEmpty();
  }
}
