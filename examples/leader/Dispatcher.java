// Works in batches for as long as it leads. You supply Batches.process.
// The shutdown hook ends the wait, and gives the batch up to 8 seconds.
import dev.leasehold.*;
import java.net.InetAddress;
import java.time.Duration;

public class Dispatcher {
  static volatile boolean stopping;

  public static void main(String[] arguments) throws Exception {
    Leasehold locks = Leasehold.connect("redis://127.0.0.1:6379");
    LeaseholdLock candidate = locks.election("dispatcher").candidate(InetAddress.getLocalHost().getHostName());
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      stopping = true;
      locks.drainAsync(Duration.ofSeconds(8)).join();
    }));

    while (!stopping) {
      try (Guard guard = candidate.acquire()) {
        while (!stopping) {
          guard.check();
          Batches.process(guard);
        }
      } catch (LockLostException | StoreUnavailableException error) {
        System.out.println("not leading: " + error.getMessage());
        Thread.sleep(1000);
      }
    }
  }
}
