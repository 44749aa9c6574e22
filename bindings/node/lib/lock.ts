import * as timers from 'node:timers'
import { checkWork, encode, signalOf } from './arguments'
import { cancelIfAborted, settle } from './calls'
import { ready } from './environment'
import { translated } from './errors'
import { Guard, type Work } from './guard'
import { recordingInterrupts } from './interrupt'
import type * as native from './native'
import { log } from './reports'
import type { Abortable, LockOptions } from './types'

/** @internal Each client's lock options, which also apply when a test replaces its store. */
export const defaults = new WeakMap<native.Client, LockOptions>()

/** The clients that have logged an `await` of a lock. */
const warned = new WeakSet<native.Client>()

/** A lock's names and options. It can be reused and shared. It is not reentrant. */
export class Lock {
  readonly #client: native.Client
  readonly #request: native.Request
  #isUsed = false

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
    const call = this.#send(blocking)
    const grant = await settle(call, signal)
    return grant && (await new Guard(call, grant, true).runUnchecked(work, options?.signal))
  }

  /** @internal `await` reads this. So does the return from an async function, hence the delay. */
  // biome-ignore lint/suspicious/noThenProperty: it is undefined, so a lock is not a thenable
  get then(): undefined {
    if (#client in this) timers.setImmediate(() => this.#warnIfUnused())
    return undefined
  }

  /** @internal */
  markUsed(): void {
    this.#isUsed = true
  }

  #warnIfUnused(): void {
    if (this.#isUsed || warned.has(this.#client)) return
    warned.add(this.#client)
    const [[name], , , period] = this.#request
    const fix = period ? 'run(work)' : 'run(work) or acquire()'
    const message = `lock ${JSON.stringify(name)}: awaiting it does not acquire it; call ${fix}`
    void log({ level: 'warn', message })
  }

  #send(blocking: boolean): native.Call<native.Grant | null> {
    this.#isUsed = true
    const client = ready(this.#client)
    if (client === this.#client) return client.acquire(blocking, ...this.#request)
    const [names, encoded, value, period] = this.#request
    const options = JSON.parse(encoded)
    for (const [key, it] of Object.entries(defaults.get(this.#client) ?? {})) {
      if (!(period && key === 'wait')) options[key] ??= it
    }
    return client.acquire(blocking, names, JSON.stringify(options), value, period)
  }

  async #acquire(blocking: boolean, options: Abortable | undefined, extra: never[]) {
    const signal = signalOf(options, extra)
    const call = this.#send(blocking)
    const grant = await settle(call, signal)
    // Another caller of the same wake-up may have aborted it.
    cancelIfAborted(call, signal)
    return grant && new Guard(call, grant)
  }
}

/** Runs work once per occurrence or period across all hosts. */
export class Job {
  readonly #lock: Lock
  readonly #manual: () => Lock
  readonly #isRecorded: boolean

  /** @internal */
  constructor(client: native.Client, name: string, timing: object, options: string) {
    const lock = (now: boolean) =>
      new Lock(client, [[name], options, undefined, encode({ ...timing, now })])
    this.#lock = lock(false)
    this.#manual = () => {
      this.#lock.markUsed()
      return lock(true)
    }
    this.#isRecorded = JSON.parse(options).record === true
  }

  /**
   * As `Lock.run`, but resolves to `null` if the job is not due, has run, or is running elsewhere.
   * Rejects with `Busy` if an earlier run still holds the lock.
   */
  run<T>(work: Work<T>, options?: Abortable, ...extra: never[]): Promise<T | null> {
    return this.#recorded(() => this.#lock.runIfAcquired(false, work, options, extra))
  }

  /** Runs `work` by hand, even if the job is not due. Rejects with `Busy` during another run. */
  runNow<T>(work: Work<T>, options?: Abortable, ...extra: never[]): Promise<T> {
    return this.#recorded(() => this.#manual().run(work, options, ...extra))
  }

  #recorded<T>(run: () => Promise<T>): Promise<T> {
    return this.#isRecorded ? recordingInterrupts(run) : run()
  }

  /** @internal */
  // biome-ignore lint/suspicious/noThenProperty: see `Lock`
  get then(): undefined {
    return #lock in this ? this.#lock.then : undefined
  }
}

/** Whether a request is certainly valid, which saves a call into the addon. */
function isPlain(request: native.Request): boolean {
  const [names, options] = request
  const isBare = request.length === 2 && options === '{}' && names.length === 1
  return isBare && /^[\w./:-]{1,512}$/.test(names[0])
}
