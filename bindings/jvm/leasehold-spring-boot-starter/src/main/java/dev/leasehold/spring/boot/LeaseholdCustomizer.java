package dev.leasehold.spring.boot;

import dev.leasehold.Leasehold;

/** A bean that sets what properties cannot, such as a password callback or a listener. */
@FunctionalInterface
public interface LeaseholdCustomizer {
  /** Is called after the properties have been applied. */
  void customize(Leasehold.Builder builder);
}
