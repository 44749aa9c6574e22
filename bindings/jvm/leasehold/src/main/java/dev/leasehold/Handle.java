package dev.leasehold;

import java.lang.ref.Cleaner;
import java.lang.ref.Reference;
import java.util.function.LongConsumer;

/** A native object, which is removed when it is closed or garbage-collected. */
final class Handle {
  /** A thread of our own making would keep this class's loader, and thus itself, alive. */
  private static final Cleaner CLEANER = Cleaner.create();

  private final long number;
  private final Cleaner.Cleanable removal;

  /** {@code beforeRemoval} runs once, and must not refer to the owner of this handle. */
  Handle(long number, LongConsumer beforeRemoval) {
    this.number = number;
    removal =
        CLEANER.register(
            this,
            () -> {
              try {
                beforeRemoval.accept(number);
              } finally {
                Native.remove(number);
              }
            });
  }

  /** Throws {@link ClientClosedException} after {@link #close}. */
  Json call(String... request) {
    try {
      return Native.call(number, request);
    } finally {
      Reference.reachabilityFence(this);
    }
  }

  void close() {
    removal.clean();
  }
}
