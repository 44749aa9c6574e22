/** What the library shares with its Spring Boot starter. It can change in any release. */
@NullMarked
package dev.leasehold.internal;

import org.jspecify.annotations.NullMarked;
