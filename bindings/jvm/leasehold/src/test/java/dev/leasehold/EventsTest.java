package dev.leasehold;

import static java.util.concurrent.TimeUnit.MICROSECONDS;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.tuple;

import dev.leasehold.LockEvent.Kind;
import dev.leasehold.micrometer.LeaseholdMetrics;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;

class EventsTest extends Fixture {
  @Test
  void listenersReceiveEventsInOrderAndOneThatFailsIsLoggedOnce() throws Exception {
    var events = new CopyOnWriteArrayList<LockEvent>();
    Leasehold observed =
        client(it ->
            it.listener(
                    event -> {
                      throw new AssertionError();
                    })
                .listener(events::add));
    Guard guard = observed.lock("a").acquire();
    observed.lock("a").tryAcquire();
    observed.close();
    until(() -> events.size() == 3);
    assertThat(events)
        .extracting(
            LockEvent::kind, it -> it.reason().orElse(""), it -> it.fencingToken().orElse(0))
        .containsExactly(
            tuple(Kind.ACQUIRED, "", guard.fencingToken()),
            tuple(Kind.NOT_ACQUIRED, "busy", 0L),
            tuple(Kind.RELEASED, "closed", guard.fencingToken()));
    assertThat(log).filteredOn(it -> it.contains("a listener failed")).hasSize(1);
  }

  @Test
  void metricsAreTaggedByGroup() throws Exception {
    var registry = new SimpleMeterRegistry();
    Leasehold observed =
        client(it -> it.listener(new LeaseholdMetrics(registry, name -> name.split("/")[0])));
    observed.lock("invoices/1").acquire().close();
    Guard lost = observed.lock("invoices/2").acquire();
    observed.lock("invoices/2").tryAcquire();
    revoke("invoices/2");
    until(() ->
        registry.find("leasehold.lost").tags("group", "invoices", "cause", "revoked").counter()
            != null);
    assertThat(lost.isHeld()).isFalse();
    assertThat(registry.find("leasehold.wait").tag("group", "invoices").timers())
        .extracting(it -> it.getId().getTag("outcome"), it -> it.count())
        .containsExactlyInAnyOrder(tuple("acquired", 2L), tuple("busy", 1L));
    assertThat(registry.find("leasehold.hold").timers())
        .allMatch(it -> it.totalTime(MICROSECONDS) > 0)
        .extracting(it -> it.getId().getTag("outcome"))
        .containsExactlyInAnyOrder("released", "lost");
  }
}
