/** Leasehold for Spring's transactions and for Spring Integration. */
@NullMarked
package dev.leasehold.spring;

import org.jspecify.annotations.NullMarked;
