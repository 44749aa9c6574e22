package dev.leasehold.redis;

import dev.leasehold.Guard;
import dev.leasehold.InvalidArgumentException;
import dev.leasehold.jdbc.StaleTokenException;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/**
 * Checks fencing tokens in Redis or Valkey, through the application's own client. The script is
 * that of {@code leasehold fence redis}, so programs in other languages fence each other too.
 * Threads may share a fence and its claims if they may share the client.
 *
 * <pre>{@code
 * RedisFence fence = new RedisFence(jedis::eval);
 * try (Guard guard = lock.acquire()) {
 *   fence.claim(guard).run(List.of("HSET", "invoices/42", "state", "charged"));
 * }
 * }</pre>
 */
public final class RedisFence {
  /** Runs a Lua script, as the command {@code EVAL} does. */
  @FunctionalInterface
  public interface ScriptRunner {
    /**
     * Runs the script at once, outside any pipeline or {@code MULTI}, and without a key prefix.
     * Pass on all the keys, because the second one keeps the script from running while a cluster
     * moves its slot.
     *
     * @return the reply, with arrays as {@code List}, integers as {@code Long} and strings as
     *     {@code byte[]}
     */
    @Nullable Object eval(byte[] script, List<byte[]> keys, List<byte[]> arguments);
  }

  private final ScriptRunner runner;

  /** Creates a fence for the data that {@code runner} reaches. It sends nothing. */
  public RedisFence(ScriptRunner runner) {
    this.runner = Objects.requireNonNull(runner, "runner");
  }

  /**
   * Records the guard's fencing token in Redis, which then rejects earlier holders. Call it before
   * the first read, and write through the claim.
   *
   * @throws StaleTokenException if a later holder has claimed the guard's name
   * @throws dev.leasehold.LockLostException if the guard no longer holds its lock
   * @throws InvalidArgumentException if the guard has several names or a name with braces, or if
   *     the client has a key prefix or is in a pipeline or a {@code MULTI}
   */
  public RedisClaim claim(Guard guard) {
    var names = guard.fencingTokens().keySet();
    if (names.size() != 1) {
      throw new InvalidArgumentException(
          "a claim in Redis covers one resource, not " + names.size(),
          "claim each one with claim(name, guard.fencingTokens().get(name))");
    }
    RedisClaim claim = claim(names.iterator().next(), guard.fencingToken());
    // Second, because Redis knows more: whether there is a successor.
    guard.check();
    return claim;
  }

  /** As {@link #claim(Guard)}, for a resource that need not have its lock's name. */
  public RedisClaim claim(String resource, long fencingToken) {
    if (resource.isEmpty() || resource.contains("{") || resource.contains("}")) {
      throw new InvalidArgumentException(
          "the resource \"%s\" is empty or has braces".formatted(resource),
          "call claim(resource, guard.fencingToken()) with a name that only this lock uses; in a"
              + " cluster, that must be the data's hash tag");
    }
    if (fencingToken < 1 || fencingToken > 1L << 53) {
      throw new InvalidArgumentException(
          fencingToken + " is not a fencing token: they range from 1 to 2^53", null);
    }
    return RedisClaim.claim(runner, resource, fencingToken);
  }
}
