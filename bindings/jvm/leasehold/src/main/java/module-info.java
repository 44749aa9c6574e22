/** Distributed locks with fencing tokens. Start with {@link dev.leasehold.Leasehold}. */
@SuppressWarnings({"requires-automatic", "requires-transitive-automatic"}) // Micrometer
module dev.leasehold {
  requires org.slf4j;
  requires static micrometer.core;
  requires static transitive java.sql;
  requires static transitive org.jspecify;

  exports dev.leasehold;
  exports dev.leasehold.jdbc;
  exports dev.leasehold.micrometer;
}
