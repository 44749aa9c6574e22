package dev.leasehold.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.leasehold.InvalidArgumentException;
import dev.leasehold.jdbc.StaleTokenException;
import dev.leasehold.redis.RedisClaim;
import dev.leasehold.redis.RedisFence;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.UUID;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.Bean;
import org.springframework.data.redis.connection.RedisConnection;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.ReturnType;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;

/** Fences data in Redis through Spring Data Redis, as the manual shows. */
class RedisFenceTest {
  @Bean
  RedisFence redisFence(RedisConnectionFactory factory) {
    return new RedisFence((script, keys, arguments) -> {
      byte[][] all = Stream.concat(keys.stream(), arguments.stream()).toArray(byte[][]::new);
      try (RedisConnection connection = factory.getConnection()) {
        return connection.scriptingCommands().eval(script, ReturnType.MULTI, keys.size(), all);
      }
    });
  }

  @Test
  void theManualsSampleIsTheTestedOne() throws Exception {
    String page = Files.readString(Path.of("../../../docs/fencing-redis.md"));
    assertThat(Files.readString(Path.of("src/test/java/dev/leasehold/spring/RedisFenceTest.java")))
        .containsIgnoringWhitespaces(page.split("```java")[2].split("```")[0]);
  }

  @Test
  void repliesKeepTheirShapeAndAStaleHolderIsRejected() {
    var configuration = LettuceConnectionFactory.createRedisConfiguration(Application.REDIS);
    var factory = new LettuceConnectionFactory(configuration);
    factory.start();
    try {
      RedisFence fence = redisFence(factory);
      String key = UUID.randomUUID().toString();
      List<String> get = List.of("GET", key);
      RedisClaim old = fence.claim(key, 9);
      assertThat(
              old.run(get, List.of("HKEYS", key), List.of("INCR", key), List.of("MGET", key), get))
          .containsExactly(null, List.of(), 1L, List.of("1"), "1");
      byte[] bytes = {0, -1, -128};
      assertThat(old.run(List.of("SET", key, bytes))).containsExactly("OK");
      RedisClaim next = fence.claim(key, 10);
      assertThatThrownBy(() -> old.run(List.of("DEL", key)))
          .isInstanceOf(StaleTokenException.class);
      assertThat(next.runBinary(get).get(0)).isEqualTo(bytes);
      next.run(List.of("SET", "fence:{" + key + "}", "other"));
      assertThatThrownBy(() -> next.run(get)).isInstanceOf(InvalidArgumentException.class);
    } finally {
      factory.destroy();
    }
  }
}
