package dev.leasehold.internal;

import dev.leasehold.InvalidArgumentException;
import java.util.Arrays;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import org.jspecify.annotations.Nullable;

/** Recognises results whose work has not finished, or starts only when somebody consumes them. */
public final class LazyTypes {
  private static final Set<String> NAMES =
      Set.of(
          "io.reactivex.rxjava3.core.CompletableSource",
          "io.reactivex.rxjava3.core.MaybeSource",
          "io.reactivex.rxjava3.core.ObservableSource",
          "io.reactivex.rxjava3.core.SingleSource",
          "io.smallrye.mutiny.Uni",
          "java.util.concurrent.Flow$Publisher",
          "kotlinx.coroutines.flow.Flow",
          "org.reactivestreams.Publisher");

  private static final Set<String> SEQUENCES =
      Set.of("java.util.stream.BaseStream", "kotlin.sequences.Sequence");

  private static final ClassValue<Boolean> IS_LAZY =
      new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
          return isAny(type, NAMES) || isAny(type, SEQUENCES);
        }
      };

  private LazyTypes() {}

  /** {@return whether {@code type} is a {@code Mono}, a {@code Stream} or their like} */
  public static boolean isLazy(Class<?> type) {
    return IS_LAZY.get(type);
  }

  /** Refuses a result that is unfinished work, or contains some. */
  public static void requireFinished(@Nullable Object result, String hintForFutures) {
    for (Object it : Containers.contents(result)) {
      if (it instanceof Future<?> future ? !isDone(future) : isLazy(it.getClass())) {
        throw new InvalidArgumentException(
            "the work returned a %s, which would run after the release"
                .formatted(it.getClass().getName()),
            isAny(it.getClass(), SEQUENCES)
                ? "collect it under the lock, as with toList()"
                : hintForFutures);
      }
    }
  }

  /** {@return whether it is done} A minimal stage refuses to tell, but its copy does not. */
  public static boolean isDone(Future<?> future) {
    return (future instanceof CompletableFuture<?> it ? it.toCompletableFuture() : future).isDone();
  }

  /** {@return whether {@code type} or a supertype has one of these names} */
  public static boolean isAny(Class<?> type, Set<String> names) {
    Class<?> parent = type.getSuperclass();
    return names.contains(type.getName())
        || (parent != null && isAny(parent, names))
        || Arrays.stream(type.getInterfaces()).anyMatch(it -> isAny(it, names));
  }
}
