package dev.leasehold;

import java.nio.file.Path;
import java.time.Duration;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * A client of a lock store. An application needs one, which all threads share. It connects on first
 * use and reconnects by itself.
 *
 * <pre>{@code
 * try (Leasehold locks = Leasehold.connect("redis://127.0.0.1:6379");
 *     Guard guard = locks.lock("invoices/42").acquire()) {
 *   charge(42, guard.fencingToken());
 * }
 * }</pre>
 *
 * <p>No shutdown hook releases locks, because hooks run while other threads still work. Call {@link
 * #drain} or {@link #close}; otherwise the locks expire with their TTL.
 */
public final class Leasehold implements AutoCloseable {
  final Connection connection;

  private Leasehold(Builder it) {
    connection =
        new Connection(
            this, it.url, it.options, it.executor, List.copyOf(it.listeners), it.password);
  }

  /** A shortcut for {@code builder(url).build()}. */
  public static Leasehold connect(String url) {
    return builder(url).build();
  }

  /** A shortcut for {@code builderFromEnvironment().build()}. */
  public static Leasehold fromEnvironment() {
    return builderFromEnvironment().build();
  }

  /**
   * Starts to configure a client.
   *
   * @param url the store, such as {@code redis://HOST}, {@code postgres://USER@HOST/DB}, {@code
   *     file:} or {@code memory:}
   */
  public static Builder builder(String url) {
    return new Builder(Objects.requireNonNull(url, "url"));
  }

  /**
   * Starts to configure a client that reads {@code LEASEHOLD_URL}, {@code LEASEHOLD_PREFIX} and
   * {@code LEASEHOLD_TOKEN_BASE}, as the CLI does.
   */
  public static Builder builderFromEnvironment() {
    return new Builder(null);
  }

  /** {@return the store's URL without its passwords, for logs} */
  public String store() {
    return connection.store;
  }

  /** Describes a mutex. It is also the write lock for {@link #readLock}. */
  public LeaseholdLock lock(String name) {
    return describe(Options.NONE, List.of(name));
  }

  /** Describes a read lock. Readers exclude the holder of {@link #lock}, but not each other. */
  public LeaseholdLock readLock(String name) {
    return describe(Options.NONE.with("shared", true), List.of(name));
  }

  /** Describes one permit of a semaphore. All its users must give the same size. */
  public LeaseholdLock semaphore(String name, int permits) {
    return describe(Options.NONE.with("permits", permits), List.of(name));
  }

  /** Describes a multi-lock, whose names are acquired together or not at all. */
  public LeaseholdLock lockAll(String... names) {
    return lockAll(List.of(names));
  }

  /** See {@link #lockAll(String...)}. */
  public LeaseholdLock lockAll(Collection<String> names) {
    return describe(Options.NONE, names);
  }

  /** Describes any one of several mutexes, whichever is free. {@link Guard#name} tells which. */
  public LeaseholdLock lockAny(String... names) {
    return lockAny(List.of(names));
  }

  /** See {@link #lockAny(String...)}. */
  public LeaseholdLock lockAny(Collection<String> names) {
    return describe(Options.NONE.with("any", true), names);
  }

  /** Describes a leader election. */
  public Election election(String name) {
    return new Election(connection, name);
  }

  /** Describes a job that every host schedules and only one runs in each period. */
  public Job oncePer(String name, Duration period) {
    return Job.of(connection, name, Options.NONE.with("period", period), Options.NONE);
  }

  /**
   * Describes a job that starts at most once per occurrence of a cron schedule. Every host calls it
   * at the scheduled times, or every minute.
   *
   * @param expression five fields such as {@code 0 6 * * 1-5}, or an alias such as {@code @daily}
   * @param zone a region such as {@code Europe/Berlin}, or UTC; all hosts must give the same
   */
  public Job cron(String name, String expression, ZoneId zone) {
    String timezone = zone.equals(ZoneOffset.UTC) ? "UTC" : zone.getId();
    Options timing = Options.NONE.with("cron", expression);
    return Job.of(connection, name, timing, Options.NONE.with("timezone", timezone));
  }

  /** Reports the records of the jobs whose names begin with {@code prefix}. */
  public List<JobRecord> jobs(String prefix) throws InterruptedException {
    return records(prefix).await();
  }

  /** See {@link #jobs}. */
  public CompletableFuture<List<JobRecord>> jobsAsync(String prefix) {
    return records(prefix).future(connection.executor);
  }

  /**
   * Returns the verdict of {@code leasehold jobs --check NAME}: whether the job has a record, has
   * not failed, is neither overdue nor unconfirmed, and has no recent miss.
   */
  public boolean isJobHealthy(String name) throws InterruptedException {
    return connection.report(Json::isTrue, "isJobHealthy", name).await();
  }

  /** See {@link #isJobHealthy}. */
  public CompletableFuture<Boolean> isJobHealthyAsync(String name) {
    return connection.report(Json::isTrue, "isJobHealthy", name).future(connection.executor);
  }

  /** Reports the last twenty recorded runs of a job and the misses between them, newest first. */
  public List<JobHistoryEntry> jobHistory(String name) throws InterruptedException {
    return connection.report(JobHistoryEntry::allOf, "jobHistory", name).await();
  }

  /** See {@link #jobHistory}. */
  public CompletableFuture<List<JobHistoryEntry>> jobHistoryAsync(String name) {
    return connection
        .report(JobHistoryEntry::allOf, "jobHistory", name)
        .future(connection.executor);
  }

  /** Reports the latest miss of each recorded cron job whose name begins with {@code prefix}. */
  public List<JobMiss> jobMisses(String prefix) throws InterruptedException {
    return connection.report(JobMiss::allOf, "jobs", prefix).await();
  }

  /** See {@link #jobMisses}. */
  public CompletableFuture<List<JobMiss>> jobMissesAsync(String prefix) {
    return connection.report(JobMiss::allOf, "jobs", prefix).future(connection.executor);
  }

  /**
   * Takes over a lease from {@link Guard#intoLease} or the CLI.
   *
   * @throws LockBusyException while another process has adopted it
   * @throws LockLostException if the lease has ended
   */
  public Guard adopt(Lease lease) throws InterruptedException {
    return adopt(lease, Renewal.always());
  }

  /** See {@link #adopt(Lease)}. */
  public Guard adopt(Lease lease, Renewal renewal) throws InterruptedException {
    return adoption(lease, renewal).await();
  }

  /** See {@link #adopt(Lease)}. Cancelling the future leaves the lease as it is. */
  public CompletableFuture<Guard> adoptAsync(Lease lease) {
    return adoptAsync(lease, Renewal.always());
  }

  /** See {@link #adoptAsync(Lease)}. */
  public CompletableFuture<Guard> adoptAsync(Lease lease, Renewal renewal) {
    return adoption(lease, renewal).future(connection.executor);
  }

  /**
   * Restarts a lease's TTL without adopting it.
   *
   * @return the lease as it is now
   * @throws LockLostException if the lease has ended
   */
  public Lease renew(Lease lease) throws InterruptedException {
    return renewal(lease, Options.NONE).await();
  }

  /** As {@link #renew(Lease)}, but raises the TTL to {@code ttl}. */
  public Lease renew(Lease lease, Duration ttl) throws InterruptedException {
    return renewal(lease, Options.NONE.with("ttl", ttl)).await();
  }

  /** See {@link #renew(Lease)}. */
  public CompletableFuture<Lease> renewAsync(Lease lease) {
    return renewal(lease, Options.NONE).future(connection.executor);
  }

  /** See {@link #renew(Lease, Duration)}. */
  public CompletableFuture<Lease> renewAsync(Lease lease, Duration ttl) {
    return renewal(lease, Options.NONE.with("ttl", ttl)).future(connection.executor);
  }

  /**
   * Releases a lease without adopting it.
   *
   * @throws LockLostException if the lease has ended
   */
  public void release(Lease lease) throws InterruptedException {
    connection.command("release", lease.encode()).await();
  }

  /** See {@link #release}. Cancelling the future does not stop the release. */
  public CompletableFuture<@Nullable Void> releaseAsync(Lease lease) {
    return connection.command("release", lease.encode()).future(connection.executor);
  }

  /** Reports who holds a lock and how many wait for it. */
  public LockStatus inspect(String name) throws InterruptedException {
    return connection.report(LockStatus::of, "inspect", name).await();
  }

  /** See {@link #inspect}. */
  public CompletableFuture<LockStatus> inspectAsync(String name) {
    return connection.report(LockStatus::of, "inspect", name).future(connection.executor);
  }

  /** Reports the locks that are held or waited for, and whose names begin with {@code prefix}. */
  public List<LockStatus> list(String prefix) throws InterruptedException {
    return listing(prefix).await();
  }

  /** See {@link #list}. */
  public CompletableFuture<List<LockStatus>> listAsync(String prefix) {
    return listing(prefix).future(connection.executor);
  }

  /**
   * Ends a hold. The holder may still be working: only a fencing token stops its writes.
   *
   * @param owner the {@link Holder#owner} from {@link #inspect}
   * @return whether {@code owner} still held the lock
   */
  public boolean forceRelease(String name, String owner) throws InterruptedException {
    return connection.report(Json::isTrue, "forceRelease", name, owner).await();
  }

  /** See {@link #forceRelease}. */
  public CompletableFuture<Boolean> forceReleaseAsync(String name, String owner) {
    return connection.report(Json::isTrue, "forceRelease", name, owner).future(connection.executor);
  }

  /** Connects if necessary, and throws unless the store responds. */
  public void ping() throws InterruptedException {
    connection.command("ping").await();
  }

  /** See {@link #ping}. */
  public CompletableFuture<@Nullable Void> pingAsync() {
    return connection.command("ping").future(connection.executor);
  }

  /**
   * Makes the holders of a lock lose it, for tests.
   *
   * @throws UnsupportedFeatureException unless the store is {@code memory:} or a {@link TestStore}
   */
  public void simulateLoss(String name) throws InterruptedException {
    connection.command("simulateLoss", name).await();
  }

  /**
   * Lets running work finish. It fails new and waiting acquisitions with {@link
   * StoreUnavailableException}, waits until no guard is open, and then closes the client.
   *
   * @return nothing once the client is closed, or else the names that are still held after {@code
   *     timeout}; those stay held and renewed until they are released or the process ends
   */
  public List<String> drain(Duration timeout) throws InterruptedException {
    return Futures.await(connection.drain(timeout));
  }

  /** See {@link #drain}. Cancelling the future ends the wait, but acquisitions stay refused. */
  public CompletableFuture<List<String>> drainAsync(Duration timeout) {
    CompletableFuture<List<String>> drained = connection.drain(timeout);
    return Futures.cancelling(
        drained, drained.whenCompleteAsync((_, _) -> {}, connection.executor));
  }

  /**
   * Releases all locks, even those whose work is still running, and fails all pending and future
   * calls. Further calls do nothing. It ignores interruption and keeps the interrupt flag.
   */
  @Override
  public void close() {
    Futures.join(connection.close());
  }

  /** See {@link #close}. Cancelling the future does not stop the closing. */
  public CompletableFuture<@Nullable Void> closeAsync() {
    return connection.close().whenCompleteAsync((_, _) -> {}, connection.executor);
  }

  private LeaseholdLock describe(Options options, Collection<String> names) {
    var subject = new ArrayList<String>(names.size() + 1);
    subject.add("lock");
    subject.addAll(names);
    return new LeaseholdLock(Request.of(connection, options, subject), false);
  }

  private Call<List<JobRecord>> records(String prefix) {
    return connection.report(all -> all.list(JobRecord::of), "jobs", prefix);
  }

  private Call<List<LockStatus>> listing(String prefix) {
    return connection.report(all -> all.list(LockStatus::of), "list", prefix);
  }

  private Call<Guard> adoption(Lease lease, Renewal renewal) {
    return connection.call(
        grant -> new Guard(connection, grant, lease.mode()),
        "adopt",
        lease.encode(),
        renewal.options.json());
  }

  private Call<Lease> renewal(Lease lease, Options options) {
    return connection.call(it -> Lease.decode(it.text()), "renew", lease.encode(), options.json());
  }

  /** The settings of a client. It is not thread-safe. */
  public static final class Builder {
    private final @Nullable String url;
    private final List<Consumer<LockEvent>> listeners = new ArrayList<>();
    private Options options = Options.NONE;
    private Executor executor = Threads.POOL;
    private @Nullable Callable<String> password;

    private Builder(@Nullable String url) {
      this.url = url;
    }

    /**
     * Sets what is prepended to every name. The default is {@code lock:} on Redis and Redlock,
     * {@code lock/} on etcd, {@code /locks} on ZooKeeper, and nothing elsewhere.
     */
    public Builder prefix(String prefix) {
      return set("prefix", prefix);
    }

    /** Replaces the password in the URL. */
    public Builder password(String password) {
      this.password = null;
      return set("password", password);
    }

    /** Asks {@code callback} for the password of each new connection, on a thread of its own. */
    public Builder password(Callable<String> callback) {
      password = Objects.requireNonNull(callback, "callback");
      return set("password", Map.of());
    }

    /** Reads the password from {@code file} for each new connection. */
    public Builder passwordFile(Path file) {
      return set("passwordFile", file.toString());
    }

    /** Sets the default for {@link LeaseholdLock#withWait}. */
    public Builder defaultWait(Duration wait) {
      return set("wait", wait);
    }

    /** Sets the default for {@link LeaseholdLock#withTtl}. */
    public Builder defaultTtl(Duration ttl) {
      return set("ttl", ttl);
    }

    /** Sets the default for {@link LeaseholdLock#withLabel}. */
    public Builder defaultLabel(String label) {
      return set("label", label);
    }

    /** Limits the time to connect. The default is 5 s. */
    public Builder connectTimeout(Duration timeout) {
      return set("connectTimeout", timeout);
    }

    /** Limits the time of one request. The default is 5 s. */
    public Builder callTimeout(Duration timeout) {
      return set("callTimeout", timeout);
    }

    /** Adds {@code base} to fencing tokens, after a migration from another store. */
    public Builder tokenBase(long base) {
      return set("tokenBase", base);
    }

    /**
     * Adds a listener for the events of this client's locks. It receives them in order, on the
     * executor. If listeners fall 65 536 events behind, further ones are dropped with a warning.
     */
    public Builder listener(Consumer<? super LockEvent> listener) {
      listeners.add(Logs.guarded(Objects.requireNonNull(listener, "listener")));
      return this;
    }

    /**
     * Sets where futures complete and listeners run. The default is a cached pool of daemon
     * threads, which also runs any task that {@code executor} rejects. It must not discard tasks.
     */
    public Builder executor(Executor executor) {
      this.executor = Threads.isolated(Objects.requireNonNull(executor, "executor"));
      return this;
    }

    /**
     * Loads the native library, and validates the URL and the settings. It sends nothing.
     *
     * @throws InvalidArgumentException if the URL or a setting is invalid
     * @throws NativeLibraryException if the native library cannot be loaded
     */
    public Leasehold build() {
      return new Leasehold(this);
    }

    private Builder set(String option, Object value) {
      options = options.with(option, value);
      return this;
    }
  }
}
