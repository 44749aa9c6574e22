package dev.leasehold;

import java.util.Deque;
import java.util.concurrent.ConcurrentLinkedDeque;

/**
 * Keeps tests away from the real store. While it is open, it redirects every client in the JVM to
 * one empty memory store.
 *
 * <p>This includes clients, locks and jobs that were created earlier. Their wait, TTL and label
 * still apply, their other settings do not, and closing them does nothing. Tests that run in
 * parallel should each pass {@code Leasehold.connect("memory:")} to their code instead.
 *
 * <pre>{@code
 * try (TestStore store = TestStore.open();
 *     Guard rival = store.client().lock("invoices/42").acquire()) {
 *   assertThrows(LockBusyException.class, () -> billing.charge(42));
 * }
 * }</pre>
 */
public final class TestStore implements AutoCloseable {
  private static final Deque<Connection> OPEN = new ConcurrentLinkedDeque<>();

  private final Leasehold client = Leasehold.connect("memory:");

  private TestStore() {}

  /** {@return a new store, which receives all calls until it is closed or another is opened} */
  public static TestStore open() {
    var store = new TestStore();
    OPEN.add(store.client.connection);
    return store;
  }

  /** {@return a client of this store, to hold a lock or to simulate its loss} */
  public Leasehold client() {
    return client;
  }

  /** Releases the locks in this store, and ends the redirection. */
  @Override
  public void close() {
    try {
      Futures.join(client.connection.disconnect());
    } finally {
      OPEN.remove(client.connection);
    }
  }

  static Connection substitute(Connection connection) {
    Connection store = OPEN.peekLast();
    return store == null ? connection : store;
  }
}
