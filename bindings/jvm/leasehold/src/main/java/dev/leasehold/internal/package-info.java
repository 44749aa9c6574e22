/**
 * What the library shares with its starter and its ShedLock provider. It can change in any release.
 */
@NullMarked
package dev.leasehold.internal;

import org.jspecify.annotations.NullMarked;
