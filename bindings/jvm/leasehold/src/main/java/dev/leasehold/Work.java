package dev.leasehold;

/**
 * Work that runs under a lock.
 *
 * @param <E> the checked exception that it throws, if any
 */
@FunctionalInterface
public interface Work<E extends Exception> {
  /**
   * Does the work.
   *
   * @param guard the held lock, which is released afterwards
   * @throws E if the work fails
   * @throws InterruptedException if the work is interrupted
   */
  void run(Guard guard) throws E, InterruptedException;
}
