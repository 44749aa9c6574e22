package dev.leasehold;

import static java.time.Duration.ofMinutes;

import java.nio.file.Files;
import java.nio.file.Path;

/** {@code Counter URL FILE ROUNDS} appends fencing tokens to FILE by read-modify-write. */
final class Counter {
  public static void main(String[] arguments) throws Exception {
    Path file = Path.of(arguments[1]);
    try (Leasehold locks = Leasehold.builder(arguments[0]).defaultWait(ofMinutes(2)).build()) {
      for (int round = 0; round < Integer.parseInt(arguments[2]); round++) {
        try (Guard guard = locks.lock("counter").acquire()) {
          String before = Files.readString(file);
          Thread.sleep(5);
          Files.writeString(file, before + guard.fencingToken() + "\n");
        }
      }
    }
  }
}
