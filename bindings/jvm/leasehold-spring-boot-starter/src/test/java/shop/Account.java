package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

/** It has no version, so only the lock protects it. */
@Entity(name = "shop_account")
public class Account {
  @Id private long id;
  private long balance;

  protected Account() {}

  Account(long id) {
    this.id = id;
  }

  public long getId() {
    return id;
  }

  public long getBalance() {
    return balance;
  }

  public void setBalance(long balance) {
    this.balance = balance;
  }
}
