package dev.leasehold;

import static org.assertj.core.api.Assertions.assertThat;

import org.junit.jupiter.api.Test;

class FailuresTest {
  @Test
  void contentionIsBusyAndNoOutage() {
    Json failure = Json.parse("{\"code\":\"contended\",\"message\":\"every write lost\"}");
    LeaseholdException error = Failures.toException(failure);
    assertThat(error).isInstanceOf(LockBusyException.class);
    assertThat(error.code()).isEqualTo(LeaseholdException.Code.CONTENDED);
  }
}
