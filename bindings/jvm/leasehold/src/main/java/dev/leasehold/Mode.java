package dev.leasehold;

/** Whom a holder excludes. */
enum Mode {
  EXCLUSIVE,
  READ,
  PERMIT
}
