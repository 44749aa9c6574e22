import dev.leasehold.*;
import dev.leasehold.jdbc.*;
import java.sql.DriverManager;

void main() throws Exception {
  try (var db = DriverManager.getConnection("jdbc:sqlite:demo.db"); // closing it rolls back
      Leasehold locks = Leasehold.fromEnvironment();
      Guard guard = locks.lock("reports").withTtl(Duration.ofSeconds(5)).acquire()) {
    System.out.printf("process %d holds token %d; press Enter to write%n", ProcessHandle.current().pid(), guard.fencingToken());
    System.in.read();
    db.setAutoCommit(false);
    Fences.claim(db, guard);
    db.createStatement().execute("INSERT INTO reports VALUES (" + guard.fencingToken() + ")");
    db.commit();
    IO.println("written");
  } catch (StaleTokenException error) {
    IO.println("rejected: " + error.getMessage());
  }
}
