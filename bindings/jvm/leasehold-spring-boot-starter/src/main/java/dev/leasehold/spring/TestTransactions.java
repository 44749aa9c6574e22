package dev.leasehold.spring;

import org.springframework.test.context.transaction.TestTransaction;
import org.springframework.transaction.NoTransactionException;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.util.ClassUtils;

/** Recognises the transaction that Spring's test framework opens around a test. */
final class TestTransactions {
  private static final boolean HAS_FRAMEWORK =
      ClassUtils.isPresent(
          "org.springframework.test.context.transaction.TestTransaction",
          TestTransactions.class.getClassLoader());

  private TestTransactions() {}

  /** Whether this thread runs a test that has a transaction. */
  static boolean isActive() {
    return HAS_FRAMEWORK && TestTransaction.isActive();
  }

  /** Whether that transaction will be rolled back. */
  static boolean isRolledBack() {
    return isActive() && TestTransaction.isFlaggedForRollback();
  }

  /** The same, unless a {@code Transactional} caller would be refused in production. */
  static boolean isOnlyOneOpen() {
    return isRolledBack() && isOwnTransaction();
  }

  /** Whether this thread is in a test's transaction, and in no {@code Transactional} method. */
  static boolean isOwnTransaction() {
    if (!isActive()) {
      return false;
    }
    try {
      TransactionAspectSupport.currentTransactionStatus();
      return false;
    } catch (NoTransactionException none) {
      return true;
    }
  }
}
