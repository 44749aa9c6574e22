package dev.leasehold.spring;

import static dev.leasehold.spring.Application.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import dev.leasehold.Leasehold;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import shop.Shop;

/** Two instances of the manual's application, over HTTP. */
@Tag("deep")
class ShopTest {
  private static final int OK = 200;
  private static final int LOST = 409;

  private final HttpClient http = HttpClient.newHttpClient();

  @AutoClose("shutdownNow")
  private final ExecutorService customers = Executors.newFixedThreadPool(8);

  @ParameterizedTest
  @CsvSource({"postgresql, LEASEHOLD_TEST_POSTGRES", "mariadb, LEASEHOLD_TEST_MYSQL"})
  void noDepositIsLostThroughAPauseBeyondTheTtl(String driver, String variable) throws Exception {
    String store = System.getenv(variable);
    assumeTrue(store != null, variable);
    var server = URI.create(Objects.requireNonNull(store));
    String url = Application.jdbcUrl(driver, server, server.getPath());
    var jdbc = new JdbcTemplate(new DriverManagerDataSource(url, server.getUserInfo(), ""));
    jdbc.execute("DROP TABLE IF EXISTS fences, shop_account");
    jdbc.execute("CREATE TABLE shop_account (id bigint PRIMARY KEY, balance bigint NOT NULL)");
    List<String> settings =
        List.of(
            "--server.address=127.0.0.1",
            "--server.port=0",
            "--spring.datasource.url=" + url,
            "--spring.datasource.username=" + server.getUserInfo(),
            "--spring.jpa.open-in-view=false",
            "--leasehold.store=datasource",
            "--leasehold.default-ttl=6s");
    try (var a = new Node(Shop.class, settings);
        var b = new Node(Shop.class, settings);
        var locks = Leasehold.connect(store)) {
      assertThat(post(a, "open")).isEqualTo(OK);
      await(deposit(100, a, b));

      Future<Integer> late = customers.submit(() -> post(a, "slow-deposit"));
      assertThat(a.answer()).isEqualTo("has read");
      String owner = locks.inspect("accounts/7").holders().get(0).owner();
      a.signal("STOP");
      List<Future<Integer>> meanwhile = deposit(20, b);
      until(() ->
          locks.inspect("accounts/7").holders().stream().anyMatch(it -> !it.owner().equals(owner))
              || meanwhile.get(0).isDone());
      a.send("go on");
      a.signal("CONT");
      assertThat(late.get()).isEqualTo(LOST);
      await(meanwhile);

      await(deposit(80, a, b));
    }
    assertThat(jdbc.queryForObject("SELECT balance FROM shop_account", Long.class)).isEqualTo(200);
  }

  private List<Future<Integer>> deposit(int count, Node... nodes) {
    return IntStream.range(0, count)
        .mapToObj(i -> customers.submit(() -> post(nodes[i % nodes.length], "deposit")))
        .toList();
  }

  private static void await(List<Future<Integer>> requests) throws Exception {
    for (Future<Integer> it : requests) {
      assertThat(it.get()).isEqualTo(OK);
    }
  }

  private int post(Node node, String path) throws Exception {
    var url = URI.create("http://127.0.0.1:%s/%s".formatted(node.greeting, path));
    var request = HttpRequest.newBuilder(url).POST(HttpRequest.BodyPublishers.noBody()).build();
    return http.send(request, HttpResponse.BodyHandlers.discarding()).statusCode();
  }
}
