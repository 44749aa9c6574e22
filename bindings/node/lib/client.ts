import { encode, signalOf, text } from './arguments'
import { forwardLogs, host, settle } from './calls'
import { translated } from './errors'
import { Job, Lock } from './lock'
import type * as native from './native'
import type {
  Abortable,
  CandidateOptions,
  ClientOptions,
  Duration,
  JobOptions,
  Leader,
  LockOptions,
  Status,
} from './types'

/**
 * Validates the URL and returns a client, which connects on first use.
 *
 * @param url The store, such as `redis://HOST`, `postgres://USER@HOST/DB`, `file:` or `memory:`.
 */
export function connect(url: string, options?: ClientOptions, ...extra: never[]): Client {
  return new Client(url, options, ...extra)
}

/** A connection to a store. It does not keep the process alive. */
export class Client implements AsyncDisposable {
  readonly #native: native.Client

  /** See `connect`. */
  constructor(url: string, options?: ClientOptions, ...extra: never[]) {
    void forwardLogs()
    this.#native = translated(() => host.connect(text(url, 'the URL'), encode(options, extra)))
  }

  /** Describes a lock. Several names are acquired together, or not at all. */
  lock(names: string | readonly string[], options?: LockOptions, ...extra: never[]): Lock {
    const all = Array.isArray(names) ? Array.from(names, lockName) : [lockName(names)]
    return new Lock(translated(() => this.#native.lock(all, encode(options, extra))))
  }

  /** Describes a job that every host schedules and only one runs in each period. */
  oncePer(name: string, period: Duration, options?: JobOptions, ...extra: never[]): Job {
    const encoded = encode(options, extra)
    return new Job(translated(() => this.#native.job(lockName(name), encode({ period }), encoded)))
  }

  /** Describes a leader election. */
  election(name: string, ...extra: never[]): Election {
    if (extra.length > 0) throw new TypeError('pass the options to candidate()')
    return new Election(this.#native, lockName(name))
  }

  /** Reports who holds a lock and how many wait for it. */
  async inspect(name: string, options?: Abortable, ...extra: never[]): Promise<Status> {
    const signal = signalOf(options, extra)
    return JSON.parse(await settle(this.#native.inspect(lockName(name)), signal))
  }

  /** Connects if necessary, and rejects unless the store responds. */
  async ping(options?: Abortable, ...extra: never[]): Promise<void> {
    const signal = signalOf(options, extra)
    await settle(this.#native.ping(), signal)
  }

  /** Makes the holders of a lock lose it. For tests on `memory:`. */
  async simulateLoss(name: string): Promise<void> {
    await settle(this.#native.simulateLoss(lockName(name)))
  }

  /** Releases all locks and fails all pending and future calls. Runs at exit by itself. */
  async close(): Promise<void> {
    await settle(this.#native.close())
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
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

  /** A lock whose holder is the leader. The fencing token is its term. */
  candidate(value: string, options?: CandidateOptions, ...extra: never[]): Lock {
    const [published, encoded] = [text(value, 'the value'), encode(options, extra)]
    return new Lock(translated(() => this.#client.candidate(this.#name, published, encoded)))
  }

  /** The current leader, if there is one. */
  async leader(options?: Abortable, ...extra: never[]): Promise<Leader | null> {
    const signal = signalOf(options, extra)
    return JSON.parse(await settle(this.#client.leader(this.#name), signal))
  }

  /** Yields the current leader and then each change. Polls twice a second. */
  async *observe(options?: Abortable, ...extra: never[]): AsyncGenerator<Leader | null, void> {
    const signal = signalOf(options, extra)
    const feed = this.#client.leaders(this.#name)
    while (true) yield JSON.parse(await settle(feed.read(), signal))
  }
}

function lockName(name: unknown): string {
  return text(name, 'a lock name')
}
