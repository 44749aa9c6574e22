package dev.leasehold;

import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** An exclusive lock whose holder publishes a value, such as its address. */
public final class Election {
  private final Connection connection;
  private final String name;

  Election(Connection connection, String name) {
    this.connection = connection;
    this.name = name;
    var _ = candidate(""); // validates the name
  }

  /**
   * {@return a lock whose holder is the leader, and whose fencing token is the leader's term} It
   * ignores the client's default wait, and a loss interrupts the work of {@code run} and {@code
   * call}.
   */
  public LeaseholdLock candidate(String value) {
    var request = Request.of(connection, Options.NONE, List.of("candidate", name, value));
    return new LeaseholdLock(request, true);
  }

  /** {@return the current leader, if there is one} */
  public Optional<Leader> leader() throws InterruptedException {
    return connection.report(Leader::of, "leader", name).await();
  }

  /** See {@link #leader}. */
  public CompletableFuture<Optional<Leader>> leaderAsync() {
    return connection.report(Leader::of, "leader", name).future(connection.executor);
  }

  /**
   * Tells {@code listener} the current leader and then each change, in order and on the client's
   * executor. It polls twice a second, so it can miss a short term.
   */
  public Observation observe(Consumer<? super Optional<Leader>> listener) {
    Consumer<Optional<Leader>> guarded = Logs.guarded(Objects.requireNonNull(listener, "listener"));
    long feed = connection.perform("leaders", name).number();
    return new Observation(
        name, Feed.forward(feed, connection.executor, it -> guarded.accept(Leader.of(it))));
  }

  @Override
  public String toString() {
    return "Election[" + name + "]";
  }
}
