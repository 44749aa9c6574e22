package dev.leasehold;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.util.AbstractList;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** Work whose result would do the work after the release. */
class UnfinishedWorkTest extends Fixture {
  private final LeaseholdLock lock = locks.lock("a");

  @Test
  void aStreamOrAContainerOfUnfinishedWorkIsRefused() throws Exception {
    var running = new CompletableFuture<String>();
    for (Object result :
        List.of(
            Stream.of(1).map(it -> it + 1),
            IntStream.range(0, 2),
            running.minimalCompletionStage(),
            List.of(completedFuture("done"), running),
            new ArrayList<>(List.of(running)),
            Map.of("a", running),
            Optional.of(Stream.empty()),
            new Object[] {running})) {
      assertThatThrownBy(() -> lock.call(guard -> result))
          .isInstanceOf(InvalidArgumentException.class)
          .hasMessageContaining("after the release");
      assertThat(failure(lock.callAsync(guard -> completedFuture(result))))
          .isInstanceOf(InvalidArgumentException.class);
    }
    assertThat(locks.inspect("a").holders()).isEmpty();
  }

  @Test
  void finishedWorkPassesAndAnotherLibrarysCollectionIsNotRead() throws Exception {
    List<String> unloaded =
        new AbstractList<>() {
          @Override
          public String get(int index) {
            throw new IllegalStateException("no session");
          }

          @Override
          public int size() {
            return 1;
          }
        };
    for (Object result :
        List.of(
            Stream.of(1).toList(),
            Arrays.asList(null, completedFuture("done")),
            unloaded,
            unloaded.reversed(),
            Collections.unmodifiableList(unloaded))) {
      assertThat(lock.call(guard -> result) == result).isTrue();
    }
  }
}
