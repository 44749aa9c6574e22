package dev.leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.leasehold.internal.SqlFence;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/** Runs the native library's statements on a JDBC connection. */
final class NativeSqlFence implements SqlFence {
  static {
    INSTANCE.set(new NativeSqlFence());
  }

  private NativeSqlFence() {}

  @Override
  public Steps claim(
      @Nullable Boolean inTransaction, Map<String, Object> request, Map<String, Object> options) {
    NativeLibrary.load();
    Json steps = Native.call(Native.LIBRARY, "claim", Json.encode(request), Json.encode(options));
    return new NativeSteps(steps.number(), inTransaction);
  }

  @Override
  public Steps transaction(
      Guard guard,
      @Nullable Boolean inTransaction,
      Map<String, Object> request,
      Map<String, Object> options) {
    Json steps = guard.perform("transaction", Json.encode(request), Json.encode(options));
    return new NativeSteps(steps.number(), inTransaction);
  }

  @Override
  public Steps createTable(String dialect) {
    NativeLibrary.load();
    return new NativeSteps(Native.call(Native.LIBRARY, "createTable", dialect).number(), null);
  }

  private record NativeSteps(long handle, @Nullable Boolean inTransaction) implements Steps {
    @Override
    public boolean run(Connection db) throws SQLException {
      List<@Nullable String> row = List.of();
      SQLException error = null;
      SQLException lastError = null;
      while (true) {
        Json step = next(handle, row, error, inTransaction);
        if (step.value() instanceof String end) {
          if (end.equals("rethrow")) {
            throw Objects.requireNonNull(lastError);
          } else if (end.equals("commit")) {
            // Not through the framework, whose listeners would take it for a commit of the work.
            db.commit();
          }
          return end.equals("done");
        }
        try {
          row = firstRow(db, step.at(0).text(), step.at(1).list(NativeSqlFence::parameter));
          error = null;
        } catch (SQLException failure) {
          error = failure;
          lastError = failure;
        }
      }
    }

    @Override
    public void close() {
      Native.remove(handle);
    }
  }

  private static Json next(
      long steps,
      List<@Nullable String> row,
      @Nullable SQLException error,
      @Nullable Boolean inTransaction) {
    Map<String, @Nullable Object> outcome = new HashMap<>();
    outcome.put("row", row);
    outcome.put("error", error == null ? null : error.getSQLState() + " " + error.getMessage());
    outcome.put("inTransaction", inTransaction);
    try {
      return Native.call(steps, "next", Json.encode(outcome));
    } catch (InvalidArgumentException refusal) {
      refusal.initCause(error);
      throw refusal;
    }
  }

  private static Object parameter(Json value) {
    return value.value() instanceof Map
        ? value.get("bytes").text().getBytes(UTF_8)
        : Objects.requireNonNull(value.value());
  }

  private static List<@Nullable String> firstRow(Connection db, String sql, List<Object> values)
      throws SQLException {
    if (values.isEmpty()) {
      try (Statement statement = db.createStatement()) {
        return statement.execute(sql) ? firstRow(statement) : List.of();
      }
    }
    try (PreparedStatement statement = db.prepareStatement(sql.replaceAll("\\$\\d", "?"))) {
      for (int i = 0; i < values.size(); i++) {
        statement.setObject(i + 1, values.get(i));
      }
      return statement.execute() ? firstRow(statement) : List.of();
    }
  }

  private static List<@Nullable String> firstRow(Statement executed) throws SQLException {
    List<@Nullable String> columns = new ArrayList<>();
    try (ResultSet rows = executed.getResultSet()) {
      int count = rows.next() ? rows.getMetaData().getColumnCount() : 0;
      for (int i = 1; i <= count; i++) {
        columns.add(rows.getString(i));
      }
    }
    return columns;
  }
}
