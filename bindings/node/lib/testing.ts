// Keeps tests away from the real store.

import { Client } from './client'

/**
 * Redirects every client of this thread to one empty memory store, until the returned client of
 * that store is closed. This includes clients, locks and jobs that were created earlier. Their
 * `wait`, `ttl` and `label` still apply, their other options do not, and their `close` does nothing.
 */
export function memoryStore(): Client {
  return new Client('memory:').redirectOthers()
}
