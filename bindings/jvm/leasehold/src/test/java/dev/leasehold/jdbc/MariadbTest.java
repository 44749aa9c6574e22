package dev.leasehold.jdbc;

/** MariaDB's driver, on MySQL or MariaDB. */
class MariadbTest extends MysqlTest {
  @Override
  String url() {
    return jdbcUrl("mariadb", "LEASEHOLD_TEST_MYSQL") + "&sslMode=disable";
  }
}
