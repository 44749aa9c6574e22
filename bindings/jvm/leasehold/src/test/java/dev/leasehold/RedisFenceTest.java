package dev.leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowableOfType;

import dev.leasehold.jdbc.StaleTokenException;
import dev.leasehold.redis.RedisClaim;
import dev.leasehold.redis.RedisFence;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.stream.Stream;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.junit.jupiter.api.Test;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.exceptions.JedisDataException;

/** Fences data in Redis through Jedis. */
class RedisFenceTest extends Fixture {
  private final Jedis jedis = closeLater(new Jedis(URI.create(redis()), 60_000));
  private final RedisFence fence = new RedisFence(jedis::eval);
  private final String key = prefix + "é";

  @Test
  void theManualsSampleRuns() throws Exception {
    jedis.hset("accounts/7", "balance", "4");
    RedisFence fence = new RedisFence(jedis::eval);

    try (Guard guard = locks.lock("accounts/7").acquire()) {
      RedisClaim claim = fence.claim(guard);
      String balance = (String) claim.run(List.of("HGET", "accounts/7", "balance")).get(0);
      long next = balance == null ? 1 : Long.parseLong(balance) + 1;
      claim.run(List.of("HSET", "accounts/7", "balance", next));
    }
    assertThat(jedis.hget("accounts/7", "balance")).isEqualTo("5");
    String page = Files.readString(Path.of("../../../docs/fencing-redis.md"));
    assertThat(Files.readString(Path.of("src/test/java/dev/leasehold/RedisFenceTest.java")))
        .containsIgnoringWhitespaces(page.split("```java")[1].split("```")[0]);
  }

  @Test
  void aGuardThatHasEndedCannotClaimAndASuccessorMakesItStale() throws Exception {
    Guard former = locks.lock(key).acquire();
    former.close();
    assertThatThrownBy(() -> fence.claim(former)).isExactlyInstanceOf(LockLostException.class);
    locks.lock(key).run(fence::claim);
    assertThatThrownBy(() -> fence.claim(former)).isInstanceOf(StaleTokenException.class);
  }

  @Test
  void aClaimAloneMakesEarlierHoldersStale() {
    RedisClaim old = fence.claim(key, 9);
    assertThat(old.run(List.of("GET", key), List.of("INCR", key), List.of("MGET", key)))
        .containsExactly(null, 1L, List.of("1"));
    fence.claim(key, 1L << 53);
    var stale = catchThrowableOfType(StaleTokenException.class, () -> old.run(List.of("DEL", key)));
    assertThat(stale.lock()).contains(key);
    assertThat(stale.fencingToken()).isEqualTo(9);
    assertThat(stale.seen()).isEqualTo(1L << 53);
    assertThatThrownBy(() -> fence.claim(key, 10)).isInstanceOf(StaleTokenException.class);
    assertThat(jedis.mget(key, "fence:{" + key + "}")).containsExactly("1", "9007199254740992");
  }

  @Test
  void aCallThatTheClientResendsRunsOnce() {
    RedisFence resending =
        new RedisFence((script, keys, arguments) -> {
          jedis.eval(script, keys, arguments);
          return jedis.eval(script, keys, arguments);
        });
    RedisClaim claim = resending.claim(key, 1);
    assertThat(claim.run(List.of("INCRBY", key, 10))).containsExactly(10L);
    assertThat(claim.run(List.of("INCRBY", key, 10))).containsExactly(20L);
  }

  @Test
  void binaryValuesPassUnchangedAfterAScriptFlush() {
    RedisClaim claim = fence.claim(key, 1);
    byte[] bytes = {0, -1, -128};
    jedis.scriptFlush();
    assertThat(claim.run(List.of("SET", key, bytes))).containsExactly("OK");
    assertThat(claim.runBinary(List.of("GET", key)).get(0)).isEqualTo(bytes);
  }

  @Test
  void aFailingCommandUndoesNothingAndAMalformedOneRunsNothing() {
    RedisClaim claim = fence.claim(key, 1);
    List<String> increment = List.of("INCR", key);
    assertThatThrownBy(() -> claim.run(increment, List.of("LPOP", key), increment))
        .isInstanceOf(JedisDataException.class);
    refused(() -> claim.run(increment, List.of()), "1 to 7900");
    refused(() -> claim.run(increment, Collections.nCopies(7901, "DEL")), "1 to 7900");
    refused(() -> claim.run(increment, Arrays.asList("SET", key, null)), "not null");
    refused(() -> claim.run(List.of(increment)), "an argument of its own");
    jedis.set("fence:{" + key + "}", "other");
    refused(() -> claim.run(increment), "not a fencing token");
    assertThat(jedis.get(key)).isEqualTo("1");
  }

  @Test
  void aClaimNeedsOneResourceAndAToken() throws Exception {
    try (Guard guard = locks.lockAll(List.of("a", "b")).acquire()) {
      refused(() -> fence.claim(guard), "one resource");
    }
    refused(() -> fence.claim("{a}", 1), "braces");
    refused(() -> fence.claim(key, 0), "range from 1");
  }

  @Test
  void aReplyThatIsNoAcceptanceIsAnError() {
    try (var pipeline = jedis.pipelined()) {
      refused(() -> new RedisFence(pipeline::eval).claim(key, 1), "pipeline");
    }
    try (var transaction = jedis.multi()) {
      refused(() -> new RedisFence(transaction::eval).claim(key, 1), "MULTI");
    }
    for (Object reply : Arrays.asList(null, List.of(1L), List.of(2L, List.of()), List.of(0L, ""))) {
      refused(() -> new RedisFence((script, keys, arguments) -> reply).claim(key, 1), "unknown");
    }
  }

  @Test
  void aRunnerThatExpectsOneKeyStillFences() {
    RedisFence.ScriptRunner passesTheFirst =
        (script, keys, arguments) -> jedis.eval(script, keys.subList(0, 1), arguments);
    RedisFence.ScriptRunner alwaysCountsOne =
        (script, keys, arguments) ->
            jedis.eval(
                script, 1, Stream.concat(keys.stream(), arguments.stream()).toArray(byte[][]::new));
    RedisFence.ScriptRunner quotesADenial =
        (script, keys, arguments) -> {
          if (keys.size() > 1) {
            throw new IllegalStateException("Redis failed: NOPERM No permissions to access a key");
          }
          return jedis.eval(script, keys, arguments);
        };
    for (var runner : List.of(passesTheFirst, alwaysCountsOne, quotesADenial)) {
      jedis.del(key, "fence:{" + key + "}");
      var other = new RedisFence(runner);
      assertThat(other.claim(key, 2).run(List.of("INCR", key))).containsExactly(1L);
      assertThatThrownBy(() -> other.claim(key, 1)).isInstanceOf(StaleTokenException.class);
    }
  }

  @Test
  void aKeyPrefixGetsTheNextStep() {
    List<byte[]> prefixed = List.of("app:fence:{a}".getBytes(UTF_8));
    var other =
        new RedisFence((script, keys, arguments) -> jedis.eval(script, prefixed, arguments));
    refused(() -> other.claim("a", 1), "full key names");
    refused(() -> Leasehold.connect(redis() + "?keyPrefix=app:"), "prefix plus name");
    refused(() -> client(it -> it.prefix("{app}:")), "prefix plus name");
  }

  private static void refused(ThrowingCallable call, String text) {
    assertThatThrownBy(call)
        .isInstanceOf(InvalidArgumentException.class)
        .hasMessageContaining(text);
  }
}
