package dev.leasehold.redis;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.leasehold.InvalidArgumentException;
import dev.leasehold.jdbc.StaleTokenException;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/** A claimed resource in Redis, from {@link RedisFence}. It needs no release. */
public final class RedisClaim {
  /** Lua in Redis unpacks fewer than 8000 values. */
  private static final int MAX_WORDS = 7900;

  private static final byte[] SCRIPT = readScript();

  private final RedisFence.ScriptRunner runner;
  private final String resource;
  private final long token;

  /** The mark, and a key that never exists, which makes a cluster refuse a slot that is moving. */
  private final List<String> keys;

  private RedisClaim(
      RedisFence.ScriptRunner runner, String resource, long token, List<String> keys) {
    this.runner = runner;
    this.resource = resource;
    this.token = token;
    this.keys = keys;
  }

  /** Records the token in Redis. */
  static RedisClaim claim(RedisFence.ScriptRunner runner, String resource, long token) {
    String mark = "fence:{" + resource + "}";
    var claim = new RedisClaim(runner, resource, token, List.of(mark, mark + ":{moving}"));
    try {
      claim.run();
    } catch (RuntimeException error) {
      if (!refusesSecondKey(error)) {
        throw error;
      }
      // A claim has no commands, so it is safe to repeat.
      claim = new RedisClaim(runner, resource, token, List.of(mark));
      claim.run();
    }
    return claim;
  }

  /**
   * Checks the token and runs the commands in one atomic step. If a command fails, the client's
   * exception is thrown, and the commands before it are not undone. If the client resends the call,
   * it gets the first replies, and nothing runs twice.
   *
   * @param commands each has a command's name and arguments, as strings, numbers or {@code byte[]}
   * @return one reply per command: a {@code String}, a {@code Long}, null or a {@code List} of
   *     those
   * @throws StaleTokenException if a later holder has claimed the resource
   */
  public List<@Nullable Object> run(List<?>... commands) {
    return decodeAll(runBinary(commands));
  }

  /** As {@link #run}, but every string in the replies is a {@code byte[]}. */
  public List<@Nullable Object> runBinary(List<?>... commands) {
    List<byte[]> arguments = new ArrayList<>();
    for (List<?> command : commands) {
      if (command.isEmpty() || command.size() > MAX_WORDS) {
        throw new InvalidArgumentException(
            "a command has %s arguments, but must have 1 to %s"
                .formatted(command.size(), MAX_WORDS),
            "begin it with its name, and split a long one into several in the same call");
      }
      arguments.add(encode(command.size()));
      command.forEach(word -> arguments.add(encode(word)));
    }
    if (admit(arguments) instanceof List<?> reply
        && reply.size() == 2
        && reply.get(0) instanceof Long verdict) {
      if (verdict == 1 && reply.get(1) instanceof List<?> all && all.size() == commands.length) {
        return new ArrayList<>(all);
      }
      if (verdict == 0
          && decode(reply.get(1)) instanceof String seen
          && seen.matches("\\d{1,16}")) {
        throw new StaleTokenException(resource, token, Long.parseLong(seen));
      }
    }
    throw new InvalidArgumentException(
        "the client did not return the fence's reply, so the outcome is unknown",
        "run the script outside any pipeline or MULTI, and return its whole reply as a List");
  }

  private @Nullable Object admit(List<byte[]> commands) {
    String mark = keys.getFirst();
    try (Caller caller = Caller.take()) {
      List<byte[]> arguments = new ArrayList<>();
      arguments.add(encode(token));
      caller.nextCall().forEach(word -> arguments.add(encode(word)));
      arguments.addAll(commands);
      return runner.eval(SCRIPT.clone(), keys.stream().map(RedisClaim::encode).toList(), arguments);
    } catch (RuntimeException error) {
      if (!hasCode(error, "FENCE ")) {
        throw error;
      }
      var refusal =
          hasCode(error, "FENCE KEYS[1]")
              ? new InvalidArgumentException(
                  "the client has a key prefix, which fenced commands would not get",
                  "use a client without it, full key names in the commands, and the data's full"
                      + " key as the resource: claim(\"app:invoices/42\", guard.fencingToken())")
              : new InvalidArgumentException(
                  "the key " + mark + " or the script's first argument is not a fencing token",
                  "check whether another program uses that key, and pass the arguments unchanged");
      refusal.initCause(error);
      throw refusal;
    }
  }

  /**
   * The ACL may name only the mark, and Redis Enterprise may hash the two keys to different slots.
   * The runner may also tell Redis that there is one key, which makes the second one an argument.
   */
  private static boolean refusesSecondKey(Throwable error) {
    return hasCode(error, "FENCE ARGV[1]")
        || messages(error)
            .anyMatch(text -> text.contains("NOPERM") || text.contains("hash to the same slot"));
  }

  /** A code must begin its message, because some clients quote the script, which contains it. */
  private static boolean hasCode(Throwable error, String code) {
    return messages(error).anyMatch(message -> message.startsWith(code));
  }

  /** Spring keeps the driver's exception as a cause. */
  private static Stream<String> messages(Throwable error) {
    return Stream.iterate(error, Objects::nonNull, Throwable::getCause)
        .map(cause -> String.valueOf(cause.getMessage()));
  }

  private static byte[] encode(@Nullable Object word) {
    return switch (word) {
      case byte[] bytes -> bytes;
      case CharSequence text -> text.toString().getBytes(UTF_8);
      case Number number -> number.toString().getBytes(UTF_8);
      case null, default ->
          throw new InvalidArgumentException(
              "a command takes strings, numbers and byte[], not "
                  + (word == null ? "null" : word.getClass().getName()),
              "serialize each value, and pass each command as an argument of its own");
    };
  }

  private static @Nullable Object decode(@Nullable Object reply) {
    return switch (reply) {
      case byte[] bytes -> new String(bytes, UTF_8);
      case List<?> replies -> decodeAll(replies);
      case null, default -> reply;
    };
  }

  private static List<@Nullable Object> decodeAll(List<?> replies) {
    List<@Nullable Object> decoded = new ArrayList<>();
    replies.forEach(reply -> decoded.add(decode(reply)));
    return decoded;
  }

  private static byte[] readScript() {
    String path = "/META-INF/leasehold/admit.lua";
    try (InputStream script = RedisClaim.class.getResourceAsStream(path)) {
      return Objects.requireNonNull(script, "the jar lacks " + path).readAllBytes();
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }
}
