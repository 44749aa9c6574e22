package dev.leasehold;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.time.Duration.ofMinutes;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.net.Socket;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.UUID;
import java.util.concurrent.Callable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class PasswordsTest extends Fixture {
  private final String user = UUID.randomUUID().toString();
  private final String url = redis().replace("//", "//" + user + "@");

  @Test
  void aHolderAndAWaiterSurviveARotation(@TempDir Path folder) throws Exception {
    Path file = folder.resolve("password");
    rotate(file, "first");
    // The executor never runs anything.
    Guard guard =
        client(url, it -> it.executor(task -> {}).password(() -> Files.readString(file)))
            .lock("a")
            .acquire();
    var waiter = new Task<>(client(url, it -> it.passwordFile(file)).lock("a")::acquire);
    untilWaiting("a", 1);
    rotate(file, "second");
    command("CLIENT KILL USER " + user);
    until(() -> {
      try {
        guard.extend(ofMinutes(1));
        return true;
      } catch (StoreUnavailableException dropped) {
        return false;
      }
    });
    guard.close();
    waiter.get().close();
  }

  @Test
  void aCallbackThatFailsIsNamedWithoutItsCauses() {
    Callable<String> sealed =
        () -> {
          throw new IOException("sealed", new IOException("hunter2"));
        };
    assertThatThrownBy(client(url, it -> it.password(sealed))::ping)
        .hasMessageContaining("IOException: sealed")
        .hasMessageNotContaining("hunter2");
    assertThatThrownBy(client(url, it -> it.password(() -> null))::ping)
        .hasMessageContaining("returned null");
    assertThatThrownBy(client(url, it -> it.password("hunter2"))::ping)
        .isInstanceOf(PermissionDeniedException.class)
        .hasMessageNotContaining("hunter2");
  }

  private void rotate(Path file, String password) throws IOException {
    Files.writeString(file, password);
    command("ACL SETUSER " + user + " resetpass on >" + password + " ~* &* +@all");
  }

  private static void command(String line) throws IOException {
    URI server = URI.create(redis());
    try (var socket = new Socket(server.getHost(), server.getPort())) {
      socket.getOutputStream().write((line + "\r\nQUIT\r\n").getBytes(UTF_8));
      assertThat(new String(socket.getInputStream().readAllBytes(), UTF_8)).doesNotStartWith("-");
    }
  }
}
