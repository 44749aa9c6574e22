package dev.leasehold.jdbc;

/** Changes what {@link Fences#claim} checks. */
public enum ClaimOption {
  /**
   * Accepts a MySQL transaction that has begun under REPEATABLE READ. You guarantee that it has
   * read nothing yet.
   */
  SKIP_ISOLATION_CHECK
}
