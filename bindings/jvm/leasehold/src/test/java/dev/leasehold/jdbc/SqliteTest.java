package dev.leasehold.jdbc;

import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.leasehold.UnsupportedFeatureException;
import java.lang.reflect.Proxy;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** SQLite's scenarios, and those that need no particular database. */
class SqliteTest extends EveryDatabase {
  @TempDir Path folder;

  @Override
  String url() {
    return "jdbc:sqlite:" + folder.resolve("db") + "?busy_timeout=60000&synchronous=off";
  }

  @Test
  void aStaleSnapshotCannotClaim() throws Exception {
    sql(admin, "PRAGMA journal_mode = WAL");
    Connection early = open();
    balance(early);
    depositElsewhere();
    assertThatThrownBy(() -> Fences.claim(early, Map.of("a", 2L)))
        .isInstanceOf(SQLException.class)
        .hasMessageContaining("locked");
  }

  @Test
  void aTableThatDropsTheMarkAdmitsNobody() throws Exception {
    sql(admin, "CREATE TRIGGER t BEFORE INSERT ON fences BEGIN SELECT RAISE(IGNORE); END");
    refused(() -> Fences.claim(open(), Map.of("a", 1L)), "has no row", "triggers");
  }

  @Test
  void namesAreClaimedInTheOrderOfTheirUtf8Bytes() throws Exception {
    Connection db = open();
    Fences.claim(db, Map.of("🔒", 2L, "Ａ", 2L, "z", 2L));
    assertThatThrownBy(() -> Fences.claim(db, Map.of("🔒", 1L, "Ａ", 1L))).hasMessageContaining("Ａ");
    assertThatThrownBy(() -> Fences.claim(db, Map.of("Ａ", 1L, "z", 1L)))
        .hasMessageStartingWith("\"z\"");
  }

  @Test
  void wrongArgumentsFailAtTheCall() throws Exception {
    Connection db = open();
    refused(() -> Fences.claim(db, Map.of()), "nothing to claim", "pass a guard");
    for (long token : List.of(0L, (1L << 53) + 1)) {
      refused(() -> Fences.claim(db, Map.of("a", token)), "not a fencing token", "");
    }
    Connection oracle = answering(Connection.class, answering(DatabaseMetaData.class, "Oracle"));
    assertThatThrownBy(() -> Fences.claim(oracle, Map.of("a", 1L)))
        .isInstanceOf(UnsupportedFeatureException.class)
        .hasMessageContaining("not Oracle");
  }

  private static <T> T answering(Class<T> type, Object answer) {
    ClassLoader loader = SqliteTest.class.getClassLoader();
    return type.cast(Proxy.newProxyInstance(loader, new Class<?>[] {type}, (p, m, a) -> answer));
  }
}
