package dev.leasehold.internal;

import java.util.concurrent.Callable;

/**
 * A password callback that also supplies the user, for PostgreSQL and MySQL.
 *
 * @param user returns the current user, or an empty string for that of the URL
 * @param password returns the current password
 */
public record LoginSource(Callable<String> user, Callable<String> password)
    implements Callable<String> {
  @Override
  public String call() throws Exception {
    return password.call();
  }
}
