package dev.leasehold;

import java.util.HashMap;
import java.util.Map;
import java.util.Objects;

/** Immutable options, which the native library validates. */
record Options(Map<String, Object> values) {
  static final Options NONE = new Options(Map.of());

  Options with(String name, Object value) {
    var copy = new HashMap<>(values);
    copy.put(name, Objects.requireNonNull(value, name));
    return new Options(copy);
  }

  String json() {
    return values.isEmpty() ? "{}" : Json.encode(values);
  }

  /** Omits the values, which can include a password. */
  @Override
  public String toString() {
    return values.keySet().toString();
  }
}
