package shop;

import dev.leasehold.spring.WithLock;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

/** It has the first sample of {@code docs/recipes-java.md}. */
@Service
class Bank {
  private final Accounts accounts;

  Bank(Accounts accounts) {
    this.accounts = accounts;
  }

  @WithLock("accounts/#{#id}")
  @Transactional
  public void deposit(long id, long amount) {
    Account account = accounts.findById(id).orElseThrow();
    account.setBalance(account.getBalance() + amount);
  }

  /** Runs {@code pause} between its read and its write. */
  @WithLock("accounts/#{#id}")
  @Transactional
  public void depositOne(long id, Runnable pause) {
    Account account = accounts.findById(id).orElseThrow();
    long old = account.getBalance();
    pause.run();
    account.setBalance(old + 1);
  }
}
