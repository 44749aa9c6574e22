import { checkWork, encode, signalOf } from './arguments'
import { cancelIfAborted, settle } from './calls'
import { ready } from './environment'
import { translated } from './errors'
import { Guard, type Work } from './guard'
import { recordingInterrupts } from './interrupt'
import type * as native from './native'
import {
  type Database,
  type TransactionOptions,
  type TransactionWork,
  transaction,
} from './transaction'
import type { Abortable, LockOptions } from './types'

/** @internal Each client's lock options, which also apply when a test replaces its store. */
export const defaults = new WeakMap<native.Client, LockOptions>()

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

  /**
   * Acquires the lock, begins a transaction on `db`, claims in it, runs `work`, commits, and
   * releases. Read what you change inside `work`. It needs the table of `createTable`.
   *
   * If `work` throws, or the lock is lost before the commit, it rolls back and rejects. If the
   * commit succeeds it resolves, even if the lock was lost during the commit.
   */
  transaction<Db extends Database, T>(
    db: Db,
    work: TransactionWork<Db, T>,
    options?: TransactionOptions<Db>,
    ...extra: never[]
  ): Promise<T> {
    return transaction(this, db, work, options, extra)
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

  /** Throws, so that `await locks.lock(name)` cannot go on without the lock. */
  // biome-ignore lint/suspicious/noThenProperty: it refuses `await`
  then(): never {
    throw awaited('lock', 'run(work) or acquire()')
  }

  #send(blocking: boolean): native.Call<native.Grant | null> {
    const client = ready(this.#client)
    if (client === this.#client) return client.acquire(blocking, ...this.#request)
    const [names, encoded, value, period] = this.#request
    const options = JSON.parse(encoded)
    for (const [key, it] of Object.entries(defaults.get(this.#client) ?? {})) {
      if (key !== 'wait' || (!period && value === undefined)) options[key] ??= it
    }
    return client.acquire(blocking, names, encode(options), value, period)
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
    this.#manual = () => lock(true)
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

  /** Throws, as `Lock.then` does. */
  // biome-ignore lint/suspicious/noThenProperty: it refuses `await`
  then(): never {
    throw awaited('job', 'run(work)')
  }
}

function awaited(kind: string, call: string): TypeError {
  return new TypeError(
    `awaiting a ${kind} acquires nothing: call ${call}; to return it from an async function or ` +
      `a provider, wrap it as { ${kind} }`,
  )
}

/** Whether a request is certainly valid, which saves a call into the addon. */
function isPlain(request: native.Request): boolean {
  const [names, options] = request
  const isBare = request.length === 2 && options === '{}' && names.length === 1
  return isBare && /^[\w./:-]{1,512}$/.test(names[0])
}
