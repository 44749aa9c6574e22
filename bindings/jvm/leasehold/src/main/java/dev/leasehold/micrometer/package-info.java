/** Metrics for Micrometer, which the application must depend on. */
@NullMarked
package dev.leasehold.micrometer;

import org.jspecify.annotations.NullMarked;
