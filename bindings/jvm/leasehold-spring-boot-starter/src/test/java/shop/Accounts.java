package shop;

import dev.leasehold.spring.WithLock;
import org.springframework.data.jpa.repository.JpaRepository;
import org.springframework.data.jpa.repository.Modifying;
import org.springframework.data.jpa.repository.Query;
import org.springframework.transaction.annotation.Transactional;

interface Accounts extends JpaRepository<Account, Long> {
  @WithLock(value = "accounts/#{#id}", waitFor = "0s")
  @Transactional
  @Modifying
  @Query("UPDATE shop_account SET balance = 0 WHERE id = :id")
  void reset(long id);
}
