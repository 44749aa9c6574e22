package dev.leasehold.internal;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/** Lets {@code dev.leasehold.jdbc} reach the native library, which has the SQL of a claim. */
public interface SqlFence {
  /** The implementation sets it when its class is initialized. */
  AtomicReference<@Nullable SqlFence> INSTANCE = new AtomicReference<>();

  /** {@return the implementation, which is not public} */
  static SqlFence get() {
    try {
      Class.forName("dev.leasehold.NativeSqlFence");
    } catch (ClassNotFoundException missing) {
      throw new IllegalStateException("the jar is incomplete", missing);
    }
    return Objects.requireNonNull(INSTANCE.get());
  }

  /**
   * Runs a claim on {@code db}.
   *
   * @param inTransaction whether its next statement runs in a transaction, or null if unknown
   */
  void claim(
      Connection db,
      @Nullable Boolean inTransaction,
      Map<String, Object> request,
      Map<String, Object> options)
      throws SQLException;

  /** Creates the table {@code fences} unless it exists. */
  void createTable(Connection db, String dialect) throws SQLException;
}
