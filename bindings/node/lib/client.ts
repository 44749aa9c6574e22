import { encode, signalOf, tag, text } from './arguments'
import { settle } from './calls'
import { dispatcher } from './dispatcher'
import { environment, ready } from './environment'
import { translated } from './errors'
import { Guard } from './guard'
import { type JobHistoryEntry, type JobRecord, parseRecords } from './jobs'
import { defaults, Job, Lock } from './lock'
import type * as native from './native'
import { servePasswords } from './passwords'
import { forwardEvents, forwardLogs } from './reports'
import type {
  Abortable,
  AdoptOptions,
  CandidateOptions,
  ClientOptions,
  CronOptions,
  Duration,
  JobOptions,
  Leader,
  LockOptions,
  Status,
} from './types'

/** A client for `LEASEHOLD_URL`, `LEASEHOLD_PREFIX` and `LEASEHOLD_TOKEN_BASE`, as the CLI's. */
export function connect(...options: [] | [ClientOptions]): Client
/**
 * Validates the URL and returns a client, which connects on first use.
 *
 * @param url The store, such as `redis://HOST`, `postgres://USER@HOST/DB`, `file:` or `memory:`.
 */
export function connect(url: string, options?: ClientOptions, ...extra: never[]): Client
export function connect(...all: unknown[]): Client {
  return new Client(...(all as [string]))
}

/** A connection to a store. It does not keep the process alive. */
export class Client implements AsyncDisposable {
  readonly #native: native.Client
  readonly #events?: Promise<void>

  /** See `connect`. */
  constructor(...options: [] | [ClientOptions])
  constructor(url: string, options?: ClientOptions, ...extra: never[])
  constructor(...all: unknown[]) {
    refuseDriver(all[0])
    // An undefined URL is a mistake, and must not select another store.
    const hasUrl = all.length > 0 && tag(all[0]) !== 'Object'
    const hint = 'to read LEASEHOLD_URL, call connect() without one'
    const url = hasUrl ? text(all.shift(), 'the URL', hint) : null
    const [options, ...extra] = all as [ClientOptions?, ...never[]]
    const [encoded, hook] = [encode(options, extra), options?.onEvent ?? undefined]
    if (hook !== undefined && typeof hook !== 'function') {
      throw new TypeError('onEvent must be a function')
    }
    const password = options?.password ?? ''
    if (typeof password !== 'string' && typeof password !== 'function') {
      throw new TypeError('password must be a string or a function')
    }
    void forwardLogs()
    this.#native = translated(() => dispatcher.host.connect(url, encoded, environment()))
    const { wait, ttl, label } = options ?? {}
    defaults.set(this.#native, { wait, ttl, label })
    const feed = this.#native.events()
    if (feed && hook) this.#events = forwardEvents(feed, hook)
    const requests = this.#native.passwords()
    if (requests && typeof password === 'function') void servePasswords(requests, password)
  }

  /** Describes a lock. Several names are acquired together, or not at all. */
  lock(names: string | readonly string[], options?: LockOptions, ...extra: never[]): Lock {
    const all = Array.isArray(names) ? Array.from(names, lockName) : [lockName(names)]
    return new Lock(this.#native, [all, encode(options, extra)])
  }

  /**
   * Describes a job that starts at most once per occurrence of a cron `expression`, such as
   * `'0 6 * * 1-5'`. It schedules nothing: every host calls it at those times, or every minute.
   */
  cron(name: string, expression: string, options: CronOptions, ...extra: never[]): Job {
    const timing = { cron: text(expression, 'the cron expression') }
    return new Job(this.#native, lockName(name), timing, encode(options, extra))
  }

  /** Describes a job that every host schedules and only one runs in each period. */
  oncePer(name: string, period: Duration, options?: JobOptions, ...extra: never[]): Job {
    return new Job(this.#native, lockName(name), { period }, encode(options, extra))
  }

  /** Reports the records of the periodic jobs whose names begin with `prefix`. */
  async jobs(prefix = '', options?: Abortable, ...extra: never[]): Promise<JobRecord[]> {
    const signal = signalOf(options, extra)
    return parseRecords(await settle(ready(this.#native).jobs(text(prefix, 'the prefix')), signal))
  }

  /** Reports the last twenty recorded runs of a job and the misses between them, newest first. */
  async jobHistory(
    name: string,
    options?: Abortable,
    ...extra: never[]
  ): Promise<JobHistoryEntry[]> {
    const signal = signalOf(options, extra)
    return parseRecords(await settle(ready(this.#native).jobHistory(lockName(name)), signal))
  }

  /** Reports whether the job `name` has a record and is healthy. Unlike `jobs`, it scans nothing. */
  async isJobHealthy(name: string, options?: Abortable, ...extra: never[]): Promise<boolean> {
    const signal = signalOf(options, extra)
    return (await settle(ready(this.#native).isJobHealthy(lockName(name)), signal)) === 'true'
  }

  /** Describes a leader election. */
  election(name: string, ...extra: never[]): Election {
    if (extra.length > 0) throw new TypeError('pass the options to candidate()')
    return new Election(this.#native, lockName(name))
  }

  /**
   * Takes over a lease from `Guard.intoLease` or the CLI, and rejects with `Lost` if it has ended.
   * Rejects with `Busy` while another process has adopted it.
   */
  async adopt(lease: string, options?: AdoptOptions, ...extra: never[]): Promise<Guard> {
    const client = ready(this.#native)
    const call = translated(() => client.adopt(leaseText(lease), encode(options, extra)))
    return new Guard(call, await settle(call))
  }

  /** Restarts a lease's TTL, or raises it to `ttl`, without adopting it. Resolves to the new lease. */
  async renew(lease: string, ttl?: Duration): Promise<string> {
    return settle(ready(this.#native).renew(leaseText(lease), encode({ ttl })))
  }

  /** Releases a lease without adopting it, and rejects with `Lost` if it has ended. */
  async release(lease: string): Promise<void> {
    await settle(ready(this.#native).release(leaseText(lease)))
  }

  /** Reports the locks that are held or waited for, and whose names begin with `prefix`. */
  async list(prefix = '', options?: Abortable, ...extra: never[]): Promise<Status[]> {
    const signal = signalOf(options, extra)
    return JSON.parse(await settle(ready(this.#native).list(text(prefix, 'the prefix')), signal))
  }

  /**
   * Ends the hold of `owner`, from `inspect`. Resolves to `false` if it no longer holds the lock.
   * The holder may still be working: only a fencing token stops its writes.
   */
  async forceRelease(name: string, owner: string): Promise<boolean> {
    const checked = text(owner, 'the owner', 'pass the `owner` of a holder from inspect(name)')
    return JSON.parse(await settle(ready(this.#native).forceRelease(lockName(name), checked)))
  }

  /** Reports who holds a lock and how many wait for it. */
  async inspect(name: string, options?: Abortable, ...extra: never[]): Promise<Status> {
    const signal = signalOf(options, extra)
    return JSON.parse(await settle(ready(this.#native).inspect(lockName(name)), signal))
  }

  /** Connects if necessary, and rejects unless the store responds. */
  async ping(options?: Abortable, ...extra: never[]): Promise<void> {
    const signal = signalOf(options, extra)
    await settle(ready(this.#native).ping(), signal)
  }

  /** Makes the holders of a lock lose it. For tests on `memory:`. */
  async simulateLoss(name: string): Promise<void> {
    await settle(ready(this.#native).simulateLoss(lockName(name)))
  }

  /** @internal See `memoryStore`. */
  redirectOthers(): this {
    dispatcher.testStores.push(this.#native)
    return this
  }

  /**
   * Refuses new acquisitions, waits up to `timeout` for open guards, and then closes. If guards
   * remain, it resolves to their names and stays open. They are renewed until they are released or
   * the process ends.
   */
  async drain(timeout: Duration): Promise<string[]> {
    if (this.#isRedirected()) return []
    const held: string[] = JSON.parse(await settle(this.#native.drain(encode({ timeout }))))
    if (held.length === 0) await this.close()
    return held
  }

  /** Releases all locks and fails all pending and future calls. Runs at exit by itself. */
  async close(): Promise<void> {
    if (this.#isRedirected()) return
    dispatcher.ref()
    try {
      await settle(this.#native.close())
    } finally {
      dispatcher.testStores = dispatcher.testStores.filter((it) => it !== this.#native)
      await this.#events
      dispatcher.unref()
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  #isRedirected(): boolean {
    const { testStores } = dispatcher
    return testStores.length > 0 && !testStores.includes(this.#native)
  }
}

/** An exclusive lock whose holder publishes a value, such as its address. */
export class Election {
  readonly #client: native.Client
  readonly #name: string

  /** @internal */
  constructor(client: native.Client, name: string) {
    this.#client = client
    this.#name = name
    this.candidate('') // validates the name
  }

  /** A lock whose holder is the leader, and whose token is the term. It ignores the client's `wait`. */
  candidate(value: string, options?: CandidateOptions, ...extra: never[]): Lock {
    const [published, encoded] = [text(value, 'the value'), encode(options, extra)]
    return new Lock(this.#client, [[this.#name], encoded, published])
  }

  /** The current leader, if there is one. */
  async leader(options?: Abortable, ...extra: never[]): Promise<Leader | null> {
    const signal = signalOf(options, extra)
    return JSON.parse(await settle(ready(this.#client).leader(this.#name), signal))
  }

  /** Yields the current leader and then each change. Polls twice a second. */
  async *observe(options?: Abortable, ...extra: never[]): AsyncGenerator<Leader | null, void> {
    const signal = signalOf(options, extra)
    const feed = ready(this.#client).leaders(this.#name)
    while (true) yield JSON.parse((await settle(feed.read(), signal)) as string)
  }
}

/** Other lock libraries take the application's own client, or an array of them. */
function refuseDriver(first: unknown): void {
  const { sendCommand, query, end } = Object(Array.isArray(first) ? first[0] : first)
  const problem = 'connect takes a URL, not a client, because it opens its own connections'
  if (typeof sendCommand === 'function') {
    throw new TypeError(
      `${problem}: call connect('redis://HOST:PORT/DB', { prefix }), where prefix plus name ` +
        "must equal the old lock's full key, including any keyPrefix",
    )
  }
  if (typeof query === 'function' && typeof end === 'function')
    throw new TypeError(`${problem}: pass one such as 'postgres://USER@HOST/DB'`)
}

function lockName(name: unknown): string {
  return text(name, 'a lock name')
}

function leaseText(lease: unknown): string {
  return text(lease, 'a lease', 'pass the result of `await guard.intoLease()`')
}
