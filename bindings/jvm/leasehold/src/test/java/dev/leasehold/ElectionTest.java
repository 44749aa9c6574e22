package dev.leasehold;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;

class ElectionTest extends Fixture {
  private final Election election = locks.election("scheduler");

  @Test
  void anObserverSeesEachLeaderUntilItIsClosed() throws Exception {
    var seen = new LinkedBlockingQueue<Optional<Leader>>();
    Observation observation = election.observe(seen::add);
    assertThat(seen.take()).isEmpty();
    Guard leader = election.candidate("first").acquire();
    assertThat(election.leader()).contains(new Leader(leader.fencingToken(), "first"));
    String value = "\0\t\"😀";
    leader.proclaim(value);
    until(() -> seen.contains(Optional.of(new Leader(leader.fencingToken(), value))));
    leader.proclaimAsync("last").get();
    assertThat(election.leaderAsync().get().orElseThrow().value()).isEqualTo("last");
    observation.close();
    assertThat(observation.ended().toCompletableFuture()).isCompleted();
  }

  @Test
  void aStandbyIgnoresTheClientsDefaultWaitAlsoOnATestStore() throws Exception {
    Election impatient = client(it -> it.defaultWait(Duration.ZERO)).election("scheduler");
    succeedAfterWaiting(impatient);
    try (TestStore store = TestStore.open()) {
      succeedAfterWaiting(impatient);
    }
  }

  private void succeedAfterWaiting(Election impatient) throws Exception {
    Guard leader = election.candidate("leader").acquire();
    var standby = impatient.candidate("standby").acquireAsync();
    until(() -> locks.inspect("scheduler").waiting() == 1 || standby.isDone());
    leader.close();
    standby.get().close();
  }

  @Test
  void aLossInterruptsALeaderButNotTheHolderOfALock() {
    Work<InterruptedException> lead =
        guard -> {
          locks.forceReleaseAsync("scheduler", locks.inspect("scheduler").holders().get(0).owner());
          Thread.sleep(PATIENCE);
        };
    assertThatThrownBy(() -> election.candidate("me").run(lead))
        .isInstanceOf(LockLostException.class)
        .hasCauseInstanceOf(InterruptedException.class);
    Work<InterruptedException> work =
        guard -> {
          revoke("a");
          guard.awaitLoss();
          locks.ping();
        };
    assertThatThrownBy(() -> locks.lock("a").run(work))
        .isInstanceOf(LockLostException.class)
        .hasNoCause();
  }

  @Test
  void anObservationEndsWithItsClient() {
    Observation observation = election.observe(leader -> {});
    locks.close();
    assertThat(failure(observation.ended().toCompletableFuture()))
        .isInstanceOf(ClientClosedException.class);
  }
}
