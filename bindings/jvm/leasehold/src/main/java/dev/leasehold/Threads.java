package dev.leasehold;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.concurrent.Executor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;

/** The library's Java threads. Idle ones end soon, so that its class loader can be collected. */
final class Threads {
  /** Never queues, so a task that blocks delays no other. */
  static final Executor POOL =
      new ThreadPoolExecutor(
          0,
          Integer.MAX_VALUE,
          1,
          SECONDS,
          new SynchronousQueue<>(),
          task -> daemon("leasehold-worker", task));

  private Threads() {}

  /** A thread that inherits nothing from the application that happens to create it. */
  static Thread daemon(String name, Runnable task) {
    var thread =
        Thread.ofPlatform()
            .name(name)
            .daemon()
            .inheritInheritableThreadLocals(false)
            .unstarted(task);
    thread.setContextClassLoader(Threads.class.getClassLoader());
    return thread;
  }

  /**
   * Submits through the pool, because the application's executor may block, or run the task in
   * place. The pool runs a task that the executor rejects, since it may have a lock to release.
   */
  static Executor isolated(Executor executor) {
    return task ->
        POOL.execute(() -> {
          try {
            executor.execute(task);
          } catch (RuntimeException rejected) {
            task.run();
          }
        });
  }
}
