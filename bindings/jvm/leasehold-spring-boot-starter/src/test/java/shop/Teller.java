package shop;

import dev.leasehold.LockLostException;
import java.util.Scanner;
import org.springframework.http.HttpStatus;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.ResponseStatus;
import org.springframework.web.bind.annotation.RestController;

/** Each request loads its account before the lock, as for a permission check. */
@RestController
record Teller(Accounts accounts, Bank bank) {
  @PostMapping("/open")
  void open() {
    accounts.save(new Account(7));
  }

  @PostMapping("/deposit")
  void deposit() {
    bank.deposit(accounts.findById(7L).orElseThrow().getId(), 1);
  }

  @PostMapping("/slow-deposit")
  void slowDeposit() {
    bank.depositOne(
        accounts.findById(7L).orElseThrow().getId(),
        () -> {
          System.out.println("> has read");
          new Scanner(System.in).nextLine();
        });
  }

  @ExceptionHandler(LockLostException.class)
  @ResponseStatus(HttpStatus.CONFLICT)
  void lost() {}
}
