package dev.leasehold.redis;

import java.util.Deque;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.ConcurrentLinkedDeque;

/** Numbers the script's calls, so that it recognizes one that the client has resent. */
final class Caller implements AutoCloseable {
  /** Redis keeps the last reply of each caller, so they are reused. */
  private static final Deque<Caller> IDLE = new ConcurrentLinkedDeque<>();

  private final String id = UUID.randomUUID().toString();
  private long calls;

  private Caller() {}

  /** A caller that has no other call until it is closed. */
  static Caller take() {
    Caller idle = IDLE.pollFirst();
    return idle == null ? new Caller() : idle;
  }

  /** The script's arguments after the token. */
  List<String> nextCall() {
    calls++;
    return List.of("ONCE", id, Long.toString(calls));
  }

  @Override
  public void close() {
    IDLE.addFirst(this);
  }
}
