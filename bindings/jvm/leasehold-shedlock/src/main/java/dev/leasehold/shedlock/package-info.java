/** Runs ShedLock's tasks on Leasehold. Start with {@link LeaseholdLockProvider}. */
@NullMarked
package dev.leasehold.shedlock;

import org.jspecify.annotations.NullMarked;
