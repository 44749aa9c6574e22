package dev.leasehold.jdbc;

/** The database of many applications' tests. */
class H2Test extends EveryDatabase {
  @Override
  String url() {
    return "jdbc:h2:mem:fences;LOCK_TIMEOUT=60000";
  }
}
