import dev.leasehold.Guard;
import dev.leasehold.Leasehold;
import dev.leasehold.jdbc.Fences;
import java.sql.Connection;
import java.sql.DriverManager;
import java.time.Duration;

/** {@code Shop JDBC_URL NAME} takes a lock, waits for the end of its input, and writes NAME. */
public final class Shop {
  public static void main(String[] arguments) throws Exception {
    try (Leasehold locks = Leasehold.fromEnvironment();
        Guard guard = locks.lock("invoices/42").withTtl(Duration.ofSeconds(5)).acquire();
        Connection db = DriverManager.getConnection(arguments[0])) {
      Fences.createTable(db);
      System.out.println("acquired");
      System.in.readAllBytes();
      db.setAutoCommit(false);
      Fences.claim(db, guard);
      try (var update = db.prepareStatement("UPDATE invoices SET writer = ?")) {
        update.setString(1, arguments[1]);
        update.execute();
      }
      db.commit();
    }
  }
}
