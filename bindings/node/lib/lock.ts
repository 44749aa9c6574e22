import { signalOf, tag } from './arguments'
import { ref, settle, unref } from './calls'
import { translated } from './errors'
import { Guard } from './guard'
import type * as native from './native'
import type { Abortable } from './types'

/** Work under a lock. `signal` aborts when the lock is lost or the caller's signal aborts. */
export type Work<T> = (guard: Guard, signal: AbortSignal) => T | PromiseLike<T>

/** A lock's names and options. It can be reused and shared. It is not reentrant. */
export class Lock {
  readonly #native: native.Lock

  /** @internal */
  constructor(lock: native.Lock) {
    this.#native = lock
  }

  /**
   * Acquires the lock, runs `work`, and releases. It never settles before `work` has, and rejects
   * with `Lost` if the lock was lost meanwhile.
   */
  async run<T>(work: Work<T>, options?: Abortable, ...extra: never[]): Promise<T> {
    checkWork(work)
    return run(await this.acquire(options, ...extra), work, options?.signal)
  }

  /** Waits for the lock. Rejects with `Busy` or `Unavailable` when the option `wait` runs out. */
  acquire(options?: Abortable, ...extra: never[]): Promise<Guard> {
    return this.#acquire(true, options, extra) as Promise<Guard>
  }

  /** Acquires the lock if it is free, and resolves to `null` otherwise. */
  tryAcquire(options?: Abortable, ...extra: never[]): Promise<Guard | null> {
    return this.#acquire(false, options, extra)
  }

  async #acquire(blocking: boolean, options: Abortable | undefined, extra: never[]) {
    const signal = signalOf(options, extra)
    const guard = await settle(this.#native.acquire(blocking), signal)
    if (!guard) return null
    // It may have been lost while the event loop was blocked: releasing then reports why.
    if (guard.remaining() === 0) {
      await settle(guard.release(false))
      translated(() => guard.check())
    }
    return new Guard(guard)
  }
}

/** Runs work once per period across all hosts. */
export class Job {
  readonly #lock: Lock

  /** @internal */
  constructor(lock: native.Lock) {
    this.#lock = new Lock(lock)
  }

  /**
   * As `Lock.run`, but resolves to `null` if the job has run or is running elsewhere in this
   * period. Rejects with `Busy` if the run of an earlier period still holds the lock.
   */
  async run<T>(work: Work<T>, options?: Abortable, ...extra: never[]): Promise<T | null> {
    checkWork(work)
    const guard = await this.#lock.tryAcquire(options, ...extra)
    return guard && run(guard, work, options?.signal)
  }
}

function checkWork(work: unknown): void {
  if (typeof work !== 'function') throw new TypeError(`expected a function, not ${tag(work)}`)
}

async function run<T>(guard: Guard, work: Work<T>, outer?: AbortSignal): Promise<T> {
  // AbortSignal.any would leak one entry per call on a long-lived signal in Node.js 20.
  const both = outer && new AbortController()
  const sources = outer ? [guard.signal, outer] : []
  const abort = () => both?.abort(sources.find((it) => it.aborted)?.reason)
  for (const source of sources) source.addEventListener('abort', abort)
  let outcome: { result: T } | { cause: unknown }
  ref()
  try {
    for (const source of sources) source.throwIfAborted()
    outcome = { result: await work(guard, (both ?? guard).signal) }
    if (tag(outcome.result).endsWith('Generator')) {
      throw new TypeError('the work returned a generator, which would run after the release')
    }
  } catch (cause) {
    outcome = { cause }
  }
  unref()
  outer?.removeEventListener('abort', abort)
  try {
    await guard.finish('result' in outcome)
  } catch (lost) {
    throw Object.assign(lost as Error, outcome)
  }
  if ('cause' in outcome) throw outcome.cause
  return outcome.result
}
