package dev.leasehold;

import org.jspecify.annotations.Nullable;

/**
 * Work that runs under a lock and has a result.
 *
 * @param <T> the type of the result
 * @param <E> the checked exception that it throws, if any
 */
@FunctionalInterface
public interface Computation<T extends @Nullable Object, E extends Exception> {
  /**
   * Does the work.
   *
   * @param guard the held lock, which is released afterwards
   * @return the result
   * @throws E if the work fails
   * @throws InterruptedException if the work is interrupted
   */
  T call(Guard guard) throws E, InterruptedException;
}
