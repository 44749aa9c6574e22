package dev.leasehold;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * The JSON that crosses the native boundary, where times are in milliseconds. It trusts its input,
 * and saves applications a dependency whose version could conflict with theirs.
 */
record Json(@Nullable Object value) {
  static final Json NULL = new Json(null);

  static Json parse(String text) {
    return new Parser(text).value();
  }

  /** Encodes maps, lists, strings, durations, numbers and booleans. */
  static String encode(Object value) {
    var out = new StringBuilder(64);
    write(out, value);
    return out.toString();
  }

  /** A field of an object. It is null if it is missing. */
  Json get(String field) {
    return new Json(as(Map.class).get(field));
  }

  Json at(int index) {
    return new Json(as(List.class).get(index));
  }

  <T> List<T> list(Function<Json, T> read) {
    List<?> items = as(List.class);
    return items.stream().map(it -> read.apply(new Json(it))).toList();
  }

  <T> Optional<T> optional(Function<Json, T> read) {
    return value == null ? Optional.empty() : Optional.of(read.apply(this));
  }

  OptionalLong optionalLong() {
    return value == null ? OptionalLong.empty() : OptionalLong.of(number());
  }

  /** The JSON in this string, which is how calls return reports. */
  Json report() {
    return parse(text());
  }

  String text() {
    return as(String.class);
  }

  long number() {
    return as(Long.class);
  }

  boolean isTrue() {
    return Boolean.TRUE.equals(value);
  }

  Duration duration() {
    long micros = Math.round(as(Number.class).doubleValue() * 1000);
    return Duration.ofSeconds(micros / 1_000_000, micros % 1_000_000 * 1000);
  }

  Instant instant() {
    return Instant.EPOCH.plus(duration());
  }

  <E extends Enum<E>> E constant(Class<E> type) {
    return Enum.valueOf(type, text().toUpperCase(Locale.ROOT));
  }

  private <T> T as(Class<T> type) {
    return type.cast(Objects.requireNonNull(value));
  }

  private static void write(StringBuilder out, Object value) {
    switch (value) {
      case String text -> quote(out, text);
      case Duration span -> out.append(span.getSeconds() * 1e3 + span.getNano() / 1e6);
      case List<?> items -> {
        out.append('[');
        for (int i = 0; i < items.size(); i++) {
          write(i == 0 ? out : out.append(','), items.get(i));
        }
        out.append(']');
      }
      case Map<?, ?> fields -> {
        int start = out.append('{').length();
        for (var field : fields.entrySet()) {
          write(out.length() == start ? out : out.append(','), field.getKey());
          write(out.append(':'), field.getValue());
        }
        out.append('}');
      }
      case null, default -> out.append(value);
    }
  }

  private static void quote(StringBuilder out, String text) {
    out.append('"');
    for (int i = 0; i < text.length(); ) {
      int c = text.codePointAt(i);
      i += Character.charCount(c);
      if (c >= Character.MIN_SURROGATE && c <= Character.MAX_SURROGATE) {
        // UTF-8 would turn it into "?", so two names could become one. It may be a password.
        throw new InvalidArgumentException(
            "a string is not valid Unicode: it has an unpaired surrogate",
            "do not cut a string between the two chars of an emoji");
      } else if (c < ' ') {
        out.append(String.format("\\u%04x", c));
      } else {
        (c == '"' || c == '\\' ? out.append('\\') : out).appendCodePoint(c);
      }
    }
    out.append('"');
  }

  /** Reads JSON without white space. */
  private static final class Parser {
    private final String text;
    private int at;

    Parser(String text) {
      this.text = text;
    }

    Json value() {
      if (skip('"')) {
        return new Json(string());
      } else if (skip('[')) {
        List<@Nullable Object> items = new ArrayList<>();
        for (; !skip(']'); skip(',')) {
          items.add(value().value());
        }
        return new Json(items);
      } else if (skip('{')) {
        Map<String, @Nullable Object> fields = new HashMap<>();
        for (; !skip('}'); skip(',')) {
          String name = value().text();
          skip(':');
          fields.put(name, value().value());
        }
        return new Json(fields);
      }
      int start = at;
      while (at < text.length() && ",]}".indexOf(text.charAt(at)) < 0) {
        at++;
      }
      String word = text.substring(start, at);
      return switch (word) {
        case "null" -> NULL;
        case "true", "false" -> new Json(word.equals("true"));
        default ->
            word.indexOf('.') < 0 && word.indexOf('e') < 0
                ? new Json(Long.parseLong(word))
                : new Json(Double.parseDouble(word));
      };
    }

    private String string() {
      var out = new StringBuilder();
      while (!skip('"')) {
        if (!skip('\\')) {
          out.append(text.charAt(at++));
        } else if (skip('u')) {
          out.append((char) Integer.parseInt(text, at, at + 4, 16));
          at += 4;
        } else {
          out.append("\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(at++))));
        }
      }
      return out.toString();
    }

    private boolean skip(char c) {
      boolean isNext = text.charAt(at) == c;
      at += isNext ? 1 : 0;
      return isNext;
    }
  }
}
