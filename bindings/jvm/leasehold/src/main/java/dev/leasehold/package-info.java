/**
 * Distributed locks, semaphores, leader elections and scheduled jobs. Start with {@link
 * dev.leasehold.Leasehold}.
 *
 * <p>Every class is thread-safe unless it says otherwise. A method that waits throws {@link
 * java.lang.InterruptedException}, and has a twin whose name ends in {@code Async}. All other
 * failures are unchecked {@link dev.leasehold.LeaseholdException}s.
 *
 * <p>Cancelling or completing the future of an {@code Async} method, also through {@code
 * orTimeout}, cancels its operation. Cancelling a dependent stage does not.
 */
@NullMarked
package dev.leasehold;

import org.jspecify.annotations.NullMarked;
