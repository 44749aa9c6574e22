package dev.leasehold.spring;

import static dev.leasehold.spring.Application.POSTGRES;
import static dev.leasehold.spring.Application.REDIS;
import static dev.leasehold.spring.Application.until;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import dev.leasehold.Leasehold;
import java.net.Socket;
import java.net.URI;
import java.util.List;
import java.util.UUID;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;

/** Several applications on real stores. */
@Tag("deep")
class ClusterTest {
  private final String prefix = "?prefix=" + UUID.randomUUID() + ":";

  @AutoClose
  private final ConfigurableApplicationContext context =
      Application.start(List.of(), "leasehold.url=" + REDIS + prefix);

  private final Leasehold locks = context.getBean(Leasehold.class);
  private final JdbcTemplate jdbc = Application.createTables(context);

  @Test
  void eachTickRunsOnceThroughAMigrationAndAfterAnotherMachinesCrash() throws Exception {
    String store = POSTGRES + prefix;
    try (var old = new Node(store, Node.OldProvider.class);
        var migrating = new Node(store, Recipes.Migration.class);
        var first = new Node(store);
        var second = new Node(store)) {
      tick(old, migrating);
      tick(migrating, first);
      tick(first, second);

      assertThat(first.ask("tick")).isEqualTo("running");
      first.kill();
      // On the holder's own machine, the boot clock would prove the expiry at once.
      jdbc.update(
          "UPDATE leasehold.locks SET entry = regexp_replace(entry, '^(\\S+ \\S+ \\S+) \\S+', '\\1 other')");
      String live = "SELECT name FROM leasehold.locks WHERE written > now() - interval '8s'";
      until(() -> jdbc.queryForList(live).isEmpty());
      // Both survivors confirm the crash, and only one may run the tick.
      race(migrating, second);
    }
  }

  @Test
  void leadersWriteOneAfterAnotherThroughAForceReleaseAnOutageAndACrash() throws Exception {
    Class<?>[] beans = {Recipes.Compactor.class, Application.Scheduling.class};
    try (var a = new Node(REDIS + prefix, beans);
        var b = new Node(REDIS + prefix, beans)) {
      long term = nextTerm(0, a, b);
      locks.forceRelease("compactor", locks.inspect("compactor").holders().get(0).owner());
      term = nextTerm(term, a, b);

      redis("CLIENT PAUSE 300000 WRITE");
      try {
        until(() -> !leads(a) && !leads(b));
      } finally {
        redis("CLIENT UNPAUSE");
      }
      term = nextTerm(term, a, b);

      Node follower = leads(a) ? b : a;
      (follower == a ? b : a).kill();
      nextTerm(term, follower);
    }
    assertThat(jdbc.queryForList("SELECT token FROM compactions ORDER BY id", Long.class))
        .isSorted();
  }

  @Test
  void aScheduledCronJobRunsEachOccurrenceOnceAndKeepsItsRecord() throws Exception {
    List<Class<?>> beans = List.of(Recipes.Reports.class, Application.Scheduling.class);
    try (var a = Application.start(beans, "leasehold.url=" + REDIS + prefix);
        var b = Application.start(beans, "leasehold.url=" + REDIS + prefix)) {
      until(() -> locks.jobs("report").stream().anyMatch(it -> it.lastSuccess().isPresent()));
      b.getBean(Recipes.Reports.class).report();
    }
    assertThat(jdbc.queryForList("SELECT due FROM reports")).isNotEmpty().doesNotHaveDuplicates();
  }

  /** Each node begins a tick first, and then both begin some at once. */
  private static void tick(Node a, Node b) throws Exception {
    for (List<Node> nodes : List.of(List.of(a, b), List.of(b, a))) {
      assertThat(nodes.get(0).ask("tick")).isEqualTo("running");
      assertThat(nodes.get(1).ask("tick")).isEqualTo("skipped");
      assertThat(nodes.get(0).ask("finish")).isEqualTo("done");
    }
    for (int i = 0; i < 10; i++) {
      race(a, b);
    }
  }

  private static void race(Node a, Node b) throws Exception {
    a.send("tick");
    b.send("tick");
    List<String> answers = List.of(a.answer(), b.answer());
    assertThat(answers).containsExactlyInAnyOrder("running", "skipped");
    (answers.get(0).equals("running") ? a : b).ask("finish");
  }

  /** Waits for a later leader's write, and until exactly one node believes that it leads. */
  private long nextTerm(long term, Node... nodes) {
    String latest = "SELECT coalesce(max(token), 0) FROM compactions";
    until(() -> jdbc.queryForObject(latest, Long.class) > term);
    until(() -> {
      int leaders = 0;
      for (Node node : nodes) {
        leaders += leads(node) ? 1 : 0;
      }
      return leaders == 1;
    });
    return jdbc.queryForObject(latest, Long.class);
  }

  private static boolean leads(Node node) throws Exception {
    return node.ask("leader").equals("true");
  }

  private static void redis(String command) throws Exception {
    var url = URI.create(REDIS);
    try (var socket = new Socket(url.getHost(), url.getPort())) {
      socket.getOutputStream().write((command + "\r\n").getBytes(UTF_8));
      assertThat(new String(socket.getInputStream().readNBytes(3), UTF_8)).isEqualTo("+OK");
    }
  }
}
