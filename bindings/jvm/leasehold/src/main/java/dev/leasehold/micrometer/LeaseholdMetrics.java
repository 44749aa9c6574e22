package dev.leasehold.micrometer;

import dev.leasehold.LockEvent;
import io.micrometer.core.instrument.MeterRegistry;
import java.util.Locale;
import java.util.Objects;
import java.util.function.Consumer;
import java.util.function.UnaryOperator;

/**
 * A {@link dev.leasehold.Leasehold.Builder#listener listener} that records a client's events.
 *
 * <ul>
 *   <li>The timer {@code leasehold.wait} has the tag {@code outcome}: {@code acquired}, {@code
 *       busy}, {@code skipped}, {@code cancelled} or an error code.
 *   <li>The timer {@code leasehold.hold} has the tag {@code outcome}: {@code released}, {@code
 *       expired} or {@code lost}.
 *   <li>The counter {@code leasehold.lost} has the tag {@code cause}.
 *   <li>The counter {@code leasehold.renewals.failing} counts the times that renewals began to
 *       fail.
 * </ul>
 *
 * <p>All have the tag {@code group}. A lock's name is never a tag, because names are unbounded.
 */
@SuppressWarnings("exports") // whoever uses this class depends on Micrometer
public final class LeaseholdMetrics implements Consumer<LockEvent> {
  private final MeterRegistry registry;
  private final UnaryOperator<String> group;

  /** Puts every lock into the group {@code all}. */
  public LeaseholdMetrics(MeterRegistry registry) {
    this(registry, name -> "all");
  }

  /** Derives each lock's group from its name. {@code group} must have few different results. */
  public LeaseholdMetrics(MeterRegistry registry, UnaryOperator<String> group) {
    this.registry = Objects.requireNonNull(registry, "registry");
    this.group = Objects.requireNonNull(group, "group");
  }

  @Override
  public void accept(LockEvent event) {
    String group = this.group.apply(event.lock());
    String kind = event.kind().name().toLowerCase(Locale.ROOT);
    String reason = event.reason().orElse(kind);
    switch (event.kind()) {
      case ACQUIRED, NOT_ACQUIRED -> time("leasehold.wait", group, reason, event);
      case RELEASED, EXPIRED -> time("leasehold.hold", group, kind, event);
      case LOST -> {
        time("leasehold.hold", group, kind, event);
        registry.counter("leasehold.lost", "group", group, "cause", reason).increment();
      }
      case RENEWAL_FAILING ->
          registry.counter("leasehold.renewals.failing", "group", group).increment();
    }
  }

  private void time(String name, String group, String outcome, LockEvent event) {
    registry.timer(name, "group", group, "outcome", outcome).record(event.duration());
  }
}
