import { checkWork, signalOf } from './arguments'
import { cancelIfAborted, settle } from './calls'
import { ready } from './environment'
import { translated } from './errors'
import { Guard, type Work } from './guard'
import type * as native from './native'
import type { Abortable } from './types'

/** A lock's names and options. It can be reused and shared. It is not reentrant. */
export class Lock {
  readonly #client: native.Client
  readonly #request: native.Request

  /** @internal */
  constructor(client: native.Client, request: native.Request) {
    if (!isPlain(request)) translated(() => client.validate(...request))
    this.#client = client
    this.#request = request
  }

  /**
   * Acquires the lock, runs `work`, and releases. It never settles before `work` has, and rejects
   * with `Lost` if the lock was lost meanwhile.
   */
  run<T>(work: Work<T>, options?: Abortable, ...extra: never[]): Promise<T> {
    return this.runIfAcquired(true, work, options, extra) as Promise<T>
  }

  /** Waits for the lock. Rejects with `Busy` or `Unavailable` when the option `wait` runs out. */
  acquire(options?: Abortable, ...extra: never[]): Promise<Guard> {
    return this.#acquire(true, options, extra) as Promise<Guard>
  }

  /** Acquires the lock if it is free, and resolves to `null` otherwise. */
  tryAcquire(options?: Abortable, ...extra: never[]): Promise<Guard | null> {
    return this.#acquire(false, options, extra)
  }

  /** @internal */
  async runIfAcquired<T>(
    blocking: boolean,
    work: Work<T>,
    options: Abortable | undefined,
    extra: never[],
  ): Promise<T | null> {
    checkWork(work)
    const signal = signalOf(options, extra)
    const call = ready(this.#client).acquire(blocking, ...this.#request)
    const grant = await settle(call, signal)
    return grant && (await new Guard(call, grant, true).runUnchecked(work, options?.signal))
  }

  async #acquire(blocking: boolean, options: Abortable | undefined, extra: never[]) {
    const signal = signalOf(options, extra)
    const call = ready(this.#client).acquire(blocking, ...this.#request)
    const grant = await settle(call, signal)
    // Another caller of the same wake-up may have aborted it.
    cancelIfAborted(call, signal)
    return grant && new Guard(call, grant)
  }
}

/** Runs work once per period across all hosts. */
export class Job {
  readonly #lock: Lock

  /** @internal */
  constructor(client: native.Client, request: native.Request) {
    this.#lock = new Lock(client, request)
  }

  /**
   * As `Lock.run`, but resolves to `null` if the job has run or is running elsewhere in this
   * period. Rejects with `Busy` if the run of an earlier period still holds the lock.
   */
  run<T>(work: Work<T>, options?: Abortable, ...extra: never[]): Promise<T | null> {
    return this.#lock.runIfAcquired(false, work, options, extra)
  }
}

/** Whether a request is certainly valid, which saves a call into the addon. */
function isPlain(request: native.Request): boolean {
  const [names, options] = request
  const isBare = request.length === 2 && options === '{}' && names.length === 1
  return isBare && /^[\w./:-]{1,512}$/.test(names[0])
}
