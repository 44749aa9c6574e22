/** Makes a SQL database reject the writes of a stale holder. Start with {@link Fences}. */
@NullMarked
package dev.leasehold.jdbc;

import org.jspecify.annotations.NullMarked;
