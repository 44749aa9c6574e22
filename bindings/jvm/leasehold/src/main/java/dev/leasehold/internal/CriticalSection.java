package dev.leasehold.internal;

import dev.leasehold.Guard;
import java.lang.ref.WeakReference;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/**
 * The time in which a thread works under a guard. The Spring starter checks the guard before each
 * commit of that thread.
 */
public final class CriticalSection {
  /** Weak, so that a section that nobody can leave any more does not burden a pooled thread. */
  private static final ThreadLocal<List<WeakReference<CriticalSection>>> ENTERED =
      ThreadLocal.withInitial(ArrayList::new);

  private final Guard guard;
  private volatile boolean isOver;
  private volatile boolean hasCommitted;

  private CriticalSection(Guard guard) {
    this.guard = guard;
  }

  /** Begins one on this thread. The caller must keep a reference to it. */
  public static CriticalSection enter(Guard guard) {
    var section = new CriticalSection(guard);
    open().add(new WeakReference<>(section));
    return section;
  }

  /** {@return the sections that this thread is in} */
  public static List<CriticalSection> current() {
    return open().stream().map(WeakReference::get).filter(Objects::nonNull).toList();
  }

  /** {@return its guard} */
  public Guard guard() {
    return guard;
  }

  /** Ends it. Any thread may call this. */
  public void leave() {
    isOver = true;
  }

  /** Notes that a writing transaction has committed in it. */
  public void committed() {
    hasCommitted = true;
  }

  /** Makes a loss among the causes of {@code failure} tell of an earlier commit. */
  public void report(@Nullable Throwable failure) {
    if (hasCommitted) {
      EarlierCommit.mark(failure);
    }
  }

  private static List<WeakReference<CriticalSection>> open() {
    List<WeakReference<CriticalSection>> entered = ENTERED.get();
    entered.removeIf(reference -> {
      CriticalSection it = reference.get();
      return it == null || it.isOver;
    });
    return entered;
  }
}
