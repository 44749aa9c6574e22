// The state that belongs to a thread: the native host, its callbacks, and the logger.

import * as timers from 'node:timers' // jsdom replaces the global timers
import { addon, type Client, type Completion, type Host } from './native'
import type { LogRecord } from './types'

export function warn(message: string): void {
  process.emitWarning(message, 'LeaseholdWarning')
}

/** @internal */
class Dispatcher {
  readonly callbacks = new Map<number, (completion: Completion) => void>()
  // The callback keeps no process alive, and `hasRef` tells that to `jest --detectOpenHandles`.
  readonly host: Host = new addon.Host(
    Object.assign(() => this.#dispatch(), { hasRef: () => false }),
  )
  logger: (record: LogRecord) => void = (record) => warn(record.message)
  isVerbose = false
  /** The open stores of `leasehold/testing`. The last one receives the calls of every client. */
  testStores: Client[] = []
  readonly #keepAlive = timers.setInterval(() => {}, 2 ** 30).unref()
  #active = 0

  constructor() {
    process.once('exit', () => this.host.close())
  }

  #dispatch(): void {
    const completions: Completion[] = JSON.parse(this.host.drain())
    for (const it of completions) this.callbacks.get(it[0])?.(it)
  }

  /** Keeps the process alive until the matching `unref`. */
  ref(): void {
    if (this.#active++ === 0) this.#keepAlive.ref()
  }

  unref(): void {
    if (--this.#active === 0) this.#keepAlive.unref()
  }
}

// Development servers load a module again and again. Each copy would add an exit listener and
// repeat every log record.
const shared = process as unknown as Record<symbol, Dispatcher | undefined>
const slot = Symbol.for(`leasehold ${__dirname}`)
shared[slot] ??= new Dispatcher()

/** @internal */
export const dispatcher: Dispatcher = shared[slot]
