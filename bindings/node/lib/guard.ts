/// <reference lib="esnext.disposable" preserve="true" />

import { checkWork, encode, text } from './arguments'
import { onAbort, settle } from './calls'
import { explainIdleTimeout } from './claims'
import { dispatcher, warn } from './dispatcher'
import { Invalid, Lost, translated } from './errors'
import type * as native from './native'
import type { Duration } from './types'
import { mayBeUnfinished, refuseUnfinished } from './unfinished'

/** Work under a lock. `signal` aborts when the lock is lost or the caller's signal aborts. */
export type Work<T> = (guard: Guard, signal: AbortSignal) => T | PromiseLike<T>

const { host, callbacks } = dispatcher

const unreleased = new FinalizationRegistry<[number, native.Grant]>(([key, grant]) => {
  const [tokens, , isRenewed] = grant
  const isForgotten = isRenewed && host.remaining(key) > 0
  host.remove(key)
  if (!isForgotten) return
  const names = tokens.map(([name]) => JSON.stringify(name))
  warn(
    `the guard of lock ${names.join(', ')} was garbage-collected without release(); ` +
      'the lock stays held until the client is closed or the process exits',
  )
})

/** A held lock, renewed in the background until it is released or lost. */
export class Guard implements AsyncDisposable {
  /** The addon's key of the guard, until the release. */
  #key?: number
  readonly #grant: native.Grant
  readonly #isScoped: boolean
  #controller?: AbortController

  /** @internal A scoped guard is about to run its work, which needs its signal and releases it. */
  constructor(key: number, grant: native.Grant, isScoped = false) {
    try {
      translated(() => host.deliver(key, isScoped))
    } catch (lost) {
      host.remove(key)
      throw lost
    }
    this.#key = key
    this.#grant = grant
    this.#isScoped = isScoped
    if (isScoped) this.#listen(key)
    else unreleased.register(this, [key, grant], this)
  }

  /** The name that is held, which the option `any` has chosen. */
  get name(): string {
    const [tokens] = this.#grant
    if (tokens.length === 1) return tokens[0][0]
    throw new Invalid('a multi-lock has several names: use fencingTokens')
  }

  /** A number greater than that of every earlier holder, for the resource to check. */
  get fencingToken(): number {
    const [tokens] = this.#grant
    if (tokens.length === 1) return tokens[0][1]
    throw new Invalid('each name of a multi-lock has its own token: use fencingTokens')
  }

  /** The fencing token of each name. */
  get fencingTokens(): Record<string, number> {
    return Object.fromEntries(this.#grant[0])
  }

  /** The scheduled time of a `cron` job's run, or `null`. It can serve as an idempotency key. */
  get occurrence(): Date | null {
    const [, , , occurrence] = this.#grant
    return occurrence === null ? null : new Date(occurrence)
  }

  /** The TTL that the store granted, in milliseconds. */
  get ttl(): number {
    return this.#grant[1]
  }

  /** Milliseconds for which the lock is valid without another renewal; 0 unless it is held. */
  get remaining(): number {
    return this.#key === undefined ? 0 : host.remaining(this.#key)
  }

  /** Whether the lock is held, by the local clock. */
  get held(): boolean {
    return this.remaining > 0
  }

  /** Aborts with a `Lost` error when the lock is lost. A release does not abort it. */
  get signal(): AbortSignal {
    if (this.#controller) return this.#controller.signal
    const { signal } = this.#listen(this.#key)
    this.#abortUnless((key) => host.wakeOnLoss(key))
    return signal
  }

  #listen(key: number | undefined): AbortController {
    if (key !== undefined) callbacks.set(key, () => this.#abortUnless((it) => host.check(it)))
    this.#controller = new AbortController()
    return this.#controller
  }

  #abortUnless(isHeld: (key: number) => void): void {
    const key = this.#key
    if (key === undefined) return
    try {
      translated(() => isHeld(key))
    } catch (lost) {
      callbacks.delete(key)
      this.#controller?.abort(lost)
    }
  }

  /** Calls the addon with the guard's key, or throws `Lost` after the release. */
  #withKey<T>(call: (key: number) => T): T {
    const key = this.#key
    try {
      if (key !== undefined) return translated(() => call(key))
    } catch (error) {
      // The addon's notification needs a turn of the event loop, in which other work would go on.
      if (error instanceof Lost) this.#controller?.abort(error)
      throw error
    }
    const [[lock]] = this.#grant[0]
    const lost = new Lost(`lock ${JSON.stringify(lock)}: already released or handed over`)
    throw Object.assign(lost, { code: 'lost', reason: 'released', lock })
  }

  /** Throws `Lost` unless the lock is held. Sends no request, and works in a blocked event loop. */
  check(): void {
    this.#withKey((key) => host.check(key))
  }

  /** Reports progress for the option `progressWithin`, and checks the lock. */
  progress(): void {
    this.#withKey((key) => host.progress(key))
  }

  /** Makes the lease last at least `ttl` from now. */
  async extend(ttl: Duration): Promise<void> {
    await settle(this.#withKey((key) => host.extend(key, encode({ ttl }))))
  }

  /** As the leader of an election, publishes a new value. */
  async proclaim(value: string): Promise<void> {
    const published = text(value, 'the value')
    await settle(this.#withKey((key) => host.proclaim(key, published)))
  }

  /**
   * Releases the lock, and rejects with `Lost` if it had been lost. Further calls do nothing.
   * It waits for the store for up to `callTimeout`, 5 s by default. If the store has not responded
   * by then, the release is retried in the background.
   */
  async release(): Promise<void> {
    await this.#release(true)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release()
  }

  /**
   * Stops renewing without releasing, and resolves to a lease for `Client.adopt` elsewhere. The
   * lock then lasts one TTL. Whoever has the lease can release it, so keep it secret.
   */
  async intoLease(): Promise<string> {
    return this.#end(this.#withKey((key) => host.handOver(key)))
  }

  /** Runs `work` and releases, as `Lock.run` does. */
  async run<T>(work: Work<T>, ...extra: never[]): Promise<T> {
    checkWork(work)
    if (extra.length > 0) throw new TypeError('too many arguments: the lock is already held')
    return this.runUnchecked(() => {
      this.check()
      return work(this, this.signal)
    })
  }

  /** @internal */
  transactionSteps(request: native.TransactionRequest, options: string): native.Steps {
    return this.#withKey((key) => host.transaction(key, JSON.stringify(request), options))
  }

  /** @internal */
  async runUnchecked<T>(work: Work<T>, outer?: AbortSignal): Promise<T> {
    // AbortSignal.any would leak each call's signal if the work leaves a listener on it.
    const both = outer && new AbortController()
    const sources = outer ? [this.signal, outer] : [this.signal]
    const listening = both ? sources.map((it) => onAbort(it, () => both.abort(it.reason))) : []
    let outcome: { result: T } | { cause: unknown }
    dispatcher.ref()
    try {
      if (outer?.aborted) throw outer.reason
      outcome = { result: await work(this, (both ?? this).signal) }
      if (mayBeUnfinished(outcome.result)) await refuseUnfinished(outcome.result)
    } catch (cause) {
      outcome = { cause }
      explainIdleTimeout(cause)
    }
    dispatcher.unref()
    try {
      await this.#release('result' in outcome)
    } catch (lost) {
      // A subclass such as `Stale` says more.
      const cause = 'cause' in outcome && outcome.cause
      if (cause instanceof Lost && cause.constructor !== Lost) throw cause
      throw Object.assign(lost as Error, outcome)
    } finally {
      // Only now, because the release may be the first to notice a loss.
      for (const stop of listening) stop()
    }
    if ('cause' in outcome) throw outcome.cause
    return outcome.result
  }

  #release(succeeded: boolean): Promise<null> | undefined {
    return this.#key === undefined ? undefined : this.#end(host.release(this.#key, succeeded))
  }

  async #end<T>(call: native.Call<T>): Promise<T> {
    callbacks.delete(this.#key as number)
    this.#key = undefined
    if (!this.#isScoped) unreleased.unregister(this)
    try {
      return await settle(call)
    } catch (error) {
      if (error instanceof Lost) this.#controller?.abort(error)
      throw error
    }
  }
}
