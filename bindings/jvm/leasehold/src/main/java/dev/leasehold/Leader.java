package dev.leasehold;

import java.util.Optional;

/**
 * The leader of an election.
 *
 * @param term the leader's fencing token
 * @param value what the leader has published; it is empty until then
 */
public record Leader(long term, String value) {
  static Optional<Leader> of(Json json) {
    return json.optional(it -> new Leader(it.get("term").number(), it.get("value").text()));
  }
}
