/** Distributed locks with fencing tokens. Start with {@link dev.leasehold.Leasehold}. */
// Micrometer is an automatic module, and the other two are compiled later.
@SuppressWarnings({"module", "requires-automatic", "requires-transitive-automatic"})
module dev.leasehold {
  requires org.slf4j;
  requires static micrometer.core;
  requires static transitive java.sql;
  requires static transitive org.jspecify;

  exports dev.leasehold;
  exports dev.leasehold.internal to
      dev.leasehold.shedlock,
      dev.leasehold.spring;
  exports dev.leasehold.jdbc;
  exports dev.leasehold.micrometer;
  exports dev.leasehold.redis;
}
