// Passes the library's log records and events to the user's functions.

import { inspect } from 'node:util'
import { settle } from './calls'
import { dispatcher, warn } from './dispatcher'
import type { Feed } from './native'
import type { LockEvent, LogRecord } from './types'

/** How many calls of an async hook may be unsettled. */
const MAX_PENDING = 65_536

/**
 * Sends the library's warnings to `log` instead of `process.emitWarning`.
 *
 * With `verbose`, `log` also learns why a job's call was skipped. If the environment has
 * `LEASEHOLD_DEBUG=1`, it also gets the steps of each lock.
 */
export function setLogger(log: (record: LogRecord) => void, options?: { verbose: boolean }): void {
  if (typeof log !== 'function') throw new TypeError('the logger must be a function')
  dispatcher.logger = log
  dispatcher.isVerbose = Boolean(options?.verbose)
}

export async function log(record: LogRecord): Promise<void> {
  const { logger, isVerbose } = dispatcher
  if (!isVerbose && (record.level === 'debug' || record.level === 'info')) return
  try {
    await logger(record)
  } catch (error) {
    warn(`${record.message} (the logger failed: ${describe(error)})`)
  }
}

/** Does nothing if this thread forwards them already. */
export async function forwardLogs(): Promise<void> {
  const feed = dispatcher.host.logs()
  if (!feed) return
  if (process.env.LEASEHOLD_DEBUG === '1') {
    process.once('beforeExit', () => {
      const flush = dispatcher.host.flushLogs()
      if (flush !== null) void settle(flush)
    })
  }
  while (true) {
    const batch = (await settle(feed.read(), undefined, false)) as string
    for (const record of JSON.parse(batch)) await log(record)
  }
}

/** @internal Resolves after the last event of a closed client. It does not await the hook. */
export async function forwardEvents(feed: Feed, hook: (event: LockEvent) => void): Promise<void> {
  let hasFailed = false
  let hasWarned = false
  let pending = 0
  const notify = async (event: LockEvent) => {
    pending++
    try {
      await hook(event)
    } catch (error) {
      if (hasFailed) return
      hasFailed = true
      const message = `onEvent failed; further failures are not logged: ${describe(error)}`
      void log({ level: 'error', message })
    } finally {
      if (--pending === 0) hasWarned = false
    }
  }
  while (true) {
    const batch = await settle(feed.read(), undefined, false)
    if (batch === null) return
    for (const event of JSON.parse(batch)) {
      if (pending < MAX_PENDING) void notify(event)
      else if (!hasWarned) {
        hasWarned = true
        void log({ level: 'warn', message: 'events were dropped: the hook is too slow' })
      }
    }
  }
}

/** Never throws, whatever was thrown. */
function describe(error: unknown): string {
  try {
    return inspect(error)
  } catch {
    return 'a value that cannot be printed'
  }
}
