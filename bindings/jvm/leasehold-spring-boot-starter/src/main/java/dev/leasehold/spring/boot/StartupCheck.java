package dev.leasehold.spring.boot;

import dev.leasehold.ClientClosedException;
import dev.leasehold.Leasehold;
import dev.leasehold.LeaseholdException;
import dev.leasehold.internal.Mocks;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;

/** Names each client's store in the log, and checks it before a lock depends on it. */
record StartupCheck(ObjectProvider<Leasehold> clients, boolean failFast)
    implements SmartInitializingSingleton {
  static final Logger LOG = LoggerFactory.getLogger(StartupCheck.class);

  private static final String TEST_FRAMEWORKS =
      "(io\\.cucumber|org\\.junit|org\\.testng|org\\.springframework(\\.boot)?\\.test)\\..*";

  @Override
  public void afterSingletonsInstantiated() {
    for (Leasehold client : clients.stream().filter(it -> !Mocks.isMock(it)).toList()) {
      announce(String.valueOf(client.store()));
      if (failFast) {
        ping(client);
      } else {
        Thread.ofPlatform().name("leasehold-startup-check").daemon().start(() -> report(client));
      }
    }
  }

  private static void announce(String store) {
    boolean isMemory = store.matches("(?i)memory:");
    if ((isMemory || store.matches("(?i)file:.*")) && !isTest()) {
      LOG.warn(
          "the lock store is {}, which excludes no other {}; unless this is the only instance, set"
              + " leasehold.store or leasehold.url to a store that all instances share",
          store,
          isMemory ? "process" : "machine or container");
    } else {
      LOG.info("the lock store is {}", store);
    }
  }

  private static void report(Leasehold client) {
    try {
      ping(client);
    } catch (ClientClosedException closed) {
      // The application has ended already.
    } catch (LeaseholdException failure) {
      LOG.atLevel(failure.isRetryable() ? Level.WARN : Level.ERROR)
          .log("no lock can be acquired: {}", failure.getMessage());
    }
  }

  private static void ping(Leasehold client) {
    try {
      client.ping();
    } catch (InterruptedException interrupted) {
      Thread.currentThread().interrupt();
    }
  }

  private static boolean isTest() {
    return StackWalker.getInstance()
        .walk(frames -> frames.anyMatch(it -> it.getClassName().matches(TEST_FRAMEWORKS)));
  }
}
