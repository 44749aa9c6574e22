package dev.leasehold.shedlock;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import dev.leasehold.Leasehold;
import java.io.Closeable;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A node loses its connection to a real store while its task runs. */
@Tag("deep")
class OutageTest extends Fixture {
  private static final Duration TTL = Duration.ofSeconds(3);

  private final String prefix = UUID.randomUUID() + ":";

  @ParameterizedTest
  @ValueSource(strings = {"LEASEHOLD_TEST_URL", "LEASEHOLD_TEST_POSTGRES"})
  void anOutageBeyondTheTtlAdmitsASecondNodeOnlyWithFastRecovery(String variable) throws Exception {
    var store = URI.create(System.getenv(variable));
    try (var relay = new Relay(store);
        var first = connect(relay.url());
        var second = connect(store.toString())) {
      var node = new LeaseholdLockProvider(first);
      var rival = new LeaseholdLockProvider(second);
      SimpleLock running = node.lock(job(HOUR)).orElseThrow();
      node.withFastRecovery(true).lock(job("fast", HOUR)).orElseThrow();
      relay.setDown(true);
      until(() -> rival.lock(job("fast", HOUR)).isPresent());
      assertThat(rival.lock(job(HOUR))).isEmpty();

      relay.setDown(false);
      await().atMost(Duration.ofMinutes(1)).ignoreExceptions().untilAsserted(first::ping);
      running.unlock();
      until(() -> rival.lock(job(HOUR)).isPresent());
    }
  }

  private Leasehold connect(String url) {
    Leasehold client = Leasehold.builder(url).prefix(prefix).defaultTtl(TTL).build();
    await().atMost(Duration.ofMinutes(1)).ignoreExceptions().untilAsserted(client::ping);
    return client;
  }

  /** Forwards connections to the store, unless it is down. */
  private static final class Relay implements Closeable {
    private final ServerSocket listener =
        new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
    private final ExecutorService threads = Executors.newCachedThreadPool();
    private final List<Socket> sockets = new CopyOnWriteArrayList<>();
    private final URI store;
    private boolean isDown;

    Relay(URI store) throws IOException {
      this.store = store;
      threads.submit(() -> {
        while (true) {
          forward(listener.accept());
        }
      });
    }

    String url() {
      return store.toString().replace(":" + store.getPort(), ":" + listener.getLocalPort());
    }

    synchronized void setDown(boolean isDown) throws IOException {
      this.isDown = isDown;
      for (Socket it : isDown ? sockets : List.<Socket>of()) {
        it.close();
      }
    }

    private synchronized void forward(Socket client) throws IOException {
      if (isDown) {
        client.close();
        return;
      }
      var server = new Socket(store.getHost(), store.getPort());
      sockets.addAll(List.of(client, server));
      threads.submit(() -> client.getInputStream().transferTo(server.getOutputStream()));
      threads.submit(() -> server.getInputStream().transferTo(client.getOutputStream()));
    }

    @Override
    public void close() throws IOException {
      listener.close();
      setDown(true);
      threads.shutdown();
    }
  }
}
