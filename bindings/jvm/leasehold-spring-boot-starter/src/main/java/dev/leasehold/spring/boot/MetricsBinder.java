package dev.leasehold.spring.boot;

import dev.leasehold.Leasehold;
import dev.leasehold.micrometer.LeaseholdMetrics;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/** Passes the client's events to the registries, so that neither bean depends on the other. */
final class MetricsBinder implements MeterBinder, LeaseholdCustomizer {
  private final List<String> groups;
  private final List<LeaseholdMetrics> metrics = new CopyOnWriteArrayList<>();

  MetricsBinder(List<String> groups) {
    this.groups = groups;
  }

  @Override
  public void bindTo(MeterRegistry registry) {
    metrics.add(new LeaseholdMetrics(registry, this::group));
  }

  @Override
  public void customize(Leasehold.Builder builder) {
    builder.listener(event -> metrics.forEach(it -> it.accept(event)));
  }

  private String group(String name) {
    String rest = groups.isEmpty() ? "all" : "other";
    return groups.stream().filter(name::startsWith).findFirst().orElse(rest);
  }
}
