package dev.leasehold;

import java.util.List;

/**
 * A snapshot of a lock.
 *
 * @param name its name, without the client's prefix
 * @param holders who holds it
 * @param waiting the number of waiters
 */
public record LockStatus(String name, List<Holder> holders, int waiting) {
  static LockStatus of(Json json) {
    return new LockStatus(
        json.get("name").text(),
        json.get("holders").list(Holder::of),
        (int) json.get("waiting").number());
  }
}
