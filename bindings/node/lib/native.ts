// Loads the addon and declares its types, which a test compares with the addon.
// Options, reports and the messages of thrown errors are JSON.

import { platform } from './platform'

export interface Host {
  connect(url: string | null, options: string, environment: string): Client
  /** Takes a `ClaimRequest`, and validates the user's `checkIsolation` and `idleTimeout`. */
  claim(request: string, options: string): Steps
  /** The steps of `Lock.transaction`, with a `TransactionRequest`. Throws unless the lock is held. */
  transaction(guard: number, request: string, options: string): Steps
  createTable(dialect: string): Steps
  redisScript(): string
  /** Like `Client.events`, it returns a feed to the first caller only. */
  logs(): Feed | null
  /** A brief wait for the debug log, if it has a backlog. */
  flushLogs(): Call<null> | null
  close(): void
  /** Empties the completion queue, as JSON. The host's callback says when it has any. */
  drain(): string
  /** Cancels a call, or drops its guard. That releases the lock unless it was delivered. */
  remove(key: number): void
  /** Called once, as a guard reaches its caller. With `watches` it includes `wakeOnLoss`. */
  deliver(guard: number, watches: boolean): void
  /** Queues the guard's key on a loss. Throws unless the lock is held. */
  wakeOnLoss(guard: number): void
  remaining(guard: number): number
  check(guard: number): void
  progress(guard: number): void
  extend(guard: number, options: string): Call<null>
  proclaim(guard: number, value: string): Call<null>
  /** Like `release`, it ends the guard's key, unless it throws. */
  handOver(guard: number): Call<string>
  release(guard: number, succeeded: boolean): Call<null>
}

/** The key of a call, and then of the guard that it has produced. */
export type Call<T> = number & { readonly result?: T }

/** The end of a call. A key alone says that its guard may have lost the lock. */
export type Completion = [key: number, result?: unknown, failure?: Failure]

export type Failure = { code: string; message: string; hint?: string | null }

export type Grant = [
  tokens: [name: string, token: number][],
  ttl: number,
  isRenewed: boolean,
  occurrence: number | null,
]

/** A lock. With a `value` it is a candidate, and with a `period`, or a schedule, a job. */
export type Request = [names: readonly string[], options: string, value?: string, period?: string]

export interface Client {
  validate(...request: Request): void
  acquire(blocking: boolean, ...request: Request): Call<Grant | null>
  /** Whether the next call may connect, which is when the store reads the environment. */
  willConnect(): boolean
  checkEnvironment(environment: string): void
  events(): Feed | null
  /** Has an item for each time that the client needs a password from its callback. */
  passwords(): Feed | null
  adopt(lease: string, options: string): Call<Grant>
  renew(lease: string, options: string): Call<string>
  release(lease: string): Call<null>
  jobs(prefix: string): Call<string>
  jobHistory(name: string): Call<string>
  isJobHealthy(name: string): Call<string>
  list(prefix: string): Call<string>
  forceRelease(name: string, owner: string): Call<string>
  ping(): Call<null>
  inspect(name: string): Call<string>
  leader(name: string): Call<string>
  leaders(name: string): Feed
  simulateLoss(name: string): Call<null>
  drain(options: string): Call<string>
  close(): Call<null>
}

export interface Feed {
  /** Only a client's feeds of events and of password requests end, with `null`. */
  read(): Call<string | null>
  /** Answers a request with the password, or with the callback's error. */
  answer(succeeded: boolean, text: string): void
}

export type ClaimRequest = {
  dialect: 'postgres' | 'mysql' | 'sqlite'
  tokens: [name: string, token: number][]
  /** The guard's TTL, which gives the default idle timeout. */
  ttl: number | null
}

export type TransactionRequest = ClaimRequest & {
  /** The package has just begun the transaction, so it needs no check. */
  isFresh: true
  /** The package can end the transaction before the work, and begin another. */
  canRestart: true
  /** Asks for the check before the commit, instead of the claim. */
  isAfterWork: boolean
}

/** The statements of a claim, or those that create its table. */
export interface Steps {
  /**
   * Takes an `Outcome`, at first without a row, and returns a `Step`. A refusal with the code `stale`
   * also has `lock`, `fencing_token` and `seen`.
   */
  next(outcome: string): string
}

export type Outcome = {
  /** The values of the statement's first row, as text. */
  row?: (string | null)[] | null
  /** The codes and messages of the statement's error and of its causes. */
  error?: string
  /** Whether the next statement runs in a transaction, if the driver knows. */
  inTransaction?: boolean | null
}

/** A statement to run, a pause, or the end with the last error of a statement. */
export type Step =
  [sql: string, values: (string | number | { bytes: string })[]] | Pause | 'rethrow'

/** The end of the steps, or how to end the transaction so that they go on in a new one. */
export type Pause = 'done' | 'commit' | 'rollback'

export const addon = load()

function load(): { Host: new (onReady: () => void) => Host } {
  try {
    // File tracers, such as that of Next.js, copy what a `path.join` from `__dirname` can match. In
    // the package for a registry, that is a `.node.js` file which loads the platform's package.
    const path: typeof import('node:path') = require('node:path')
    const file = path.join(__dirname, `leasehold.${[platform, 'node'].join('.')}`)
    // Indirect, so that a bundler leaves it alone and the error below is the one users see.
    return Reflect.get(module, 'require').call(module, file)
  } catch (cause) {
    throw new Error(
      `leasehold cannot load its native addon for ${platform}. If you use a bundler, mark ` +
        '"leasehold" as external (esbuild: --external:leasehold; Next.js: serverExternalPackages). ' +
        `Otherwise install leasehold again on ${platform}, with its scripts and optional dependencies.`,
      { cause },
    )
  }
}
