package dev.leasehold.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Runs a bean's method under a lock.
 *
 * <pre>
 * &#64;WithLock("accounts/#{#id}")
 * &#64;Transactional
 * public void deposit(long id, long amount) { ... }
 * </pre>
 *
 * <p>The lock is acquired before the method's cache is read and its transaction begins, and
 * released after both have been written. If the method returns a {@code CompletableFuture} or a
 * {@code CompletionStage}, the lock is held until that completes. {@link LockContext#currentGuard}
 * returns the guard. Only calls through the bean's proxy are intercepted, so a bean that calls the
 * method on {@code this} fails to start.
 *
 * <p>A call throws {@link dev.leasehold.LockBusyException} if the wait times out, and {@link
 * dev.leasehold.LockLostException} if the lock was lost; the open transaction is then rolled back,
 * and {@link dev.leasehold.LockLostException#followsCommit} tells whether an earlier one has
 * committed. It throws {@code IllegalTransactionStateException} inside an open transaction, unless
 * the method has {@code REQUIRES_NEW} or its result is cached.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface WithLock {
  /**
   * {@return the lock's name, in which each <code>#{…}</code> is an expression of the parameters}
   * An expression whose value is null or blank fails the call. It is required unless {@link #names}
   * is set.
   */
  String value() default "";

  /**
   * {@return more names, which are acquired with {@link #value} in one multi-lock} In these, a
   * collection or an array of objects stands for its elements, and an empty one fails the call.
   */
  String[] names() default {};

  /**
   * {@return how long to wait for the lock, such as {@code 5s}; by default the client's wait}
   * {@code 0s} makes one attempt, and {@code 365d} is the longest wait.
   */
  String waitFor() default "${leasehold.default-wait:}";

  /** {@return how long the lock outlives a crashed holder; by default the client's TTL} */
  String ttl() default "";

  /**
   * {@return whether the method's transaction begins with a claim of the fencing token} A read-only
   * transaction never does. In a method without a transaction, {@code false} turns off the warning
   * about inner transactions that do not claim.
   */
  boolean fence() default true;

  /**
   * {@return how long the claimed transaction may be idle before PostgreSQL ends it} The default is
   * 15 minutes or the TTL, whichever is longer.
   */
  String idleTimeout() default "";

  /**
   * {@return whether, in a method without a transaction, each writing transaction checks the lock
   * before its commit} Set it to {@code false} if the work must record its failure after a loss, as
   * Spring Batch does. A method's own transaction is always checked.
   */
  boolean checkInnerCommits() default true;
}
