// Answers the library's requests for a password with the user's callback.

import { text } from './arguments'
import { settle } from './calls'
import type { Feed } from './native'

/** @internal Does not await the callback, so a call that hangs does not block the next. */
export async function servePasswords(feed: Feed, callback: () => unknown): Promise<void> {
  const answer = async () => {
    try {
      feed.answer(true, text(await callback(), 'its result'))
    } catch (error) {
      // Not the whole error: that of an HTTP client can include the request's credentials.
      const message: unknown = (error as Error | null)?.message ?? error
      feed.answer(false, typeof message === 'string' ? message : 'it threw a value with no message')
    }
  }
  while ((await settle(feed.read(), undefined, false)) !== null) void answer()
}
