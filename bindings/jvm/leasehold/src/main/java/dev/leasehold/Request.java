package dev.leasehold;

import dev.leasehold.internal.GuardObserver;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * What a lock, a candidate or a job asks the native library for.
 *
 * @param subject the type of request, followed by its names or by its name and details
 */
record Request(Connection connection, List<String> subject, Options options) {
  static Request of(Connection connection, Options options, List<String> subject) {
    var request = new Request(connection, List.copyOf(subject), options);
    request.perform("validate");
    return request;
  }

  Request with(String option, Object value) {
    return of(connection, options.with(option, value), subject);
  }

  List<String> names() {
    return subject.subList(1, subject.getFirst().equals("lock") ? subject.size() : 2);
  }

  Mode mode() {
    if (options.values().containsKey("shared")) {
      return Mode.READ;
    }
    return options.values().containsKey("permits") ? Mode.PERMIT : Mode.EXCLUSIVE;
  }

  Call<Guard> acquire() {
    return new Call<>(
        () -> perform("acquire"), grant -> new Guard(connection, grant, mode()), this::announce);
  }

  Call<Optional<Guard>> tryAcquire() {
    return attempt("tryAcquire");
  }

  Call<Optional<Guard>> attempt(String... operation) {
    return new Call<>(
        () -> perform(operation),
        grant -> grant.optional(it -> new Guard(connection, it, mode())),
        this::announce);
  }

  private void announce(CompletableFuture<?> wait) {
    boolean isCandidate = subject.getFirst().equals("candidate");
    GuardObserver.ALL.forEach(it -> it.waiting(connection.client, isCandidate, wait));
  }

  private Json perform(String... operation) {
    var request = new ArrayList<>(List.of(operation));
    request.add((TestStore.substitute(connection) == connection ? options : withDefaults()).json());
    request.addAll(subject);
    return connection.perform(request.toArray(String[]::new));
  }

  /** A test's store does not know the defaults of the client that it stands in for. */
  private Options withDefaults() {
    Options all = options;
    boolean isLock = subject.getFirst().equals("lock");
    for (String name : isLock ? List.of("wait", "ttl", "label") : List.of("ttl", "label")) {
      Object value = connection.options.values().get(name);
      if (value != null && !options.values().containsKey(name)) {
        all = all.with(name, value);
      }
    }
    return all;
  }
}
