package dev.leasehold.internal;

import java.util.Arrays;
import java.util.Set;

/** Recognises results whose work starts only when somebody subscribes. */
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

  private static final ClassValue<Boolean> IS_LAZY =
      new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
          return isAny(type, NAMES);
        }
      };

  private LazyTypes() {}

  /** {@return whether {@code type} is a {@code Mono}, a {@code Flux} or their like} */
  public static boolean isLazy(Class<?> type) {
    return IS_LAZY.get(type);
  }

  /** {@return whether {@code type} or a supertype has one of these names} */
  public static boolean isAny(Class<?> type, Set<String> names) {
    Class<?> parent = type.getSuperclass();
    return names.contains(type.getName())
        || (parent != null && isAny(parent, names))
        || Arrays.stream(type.getInterfaces()).anyMatch(it -> isAny(it, names));
  }
}
