/** Milliseconds, a string with a unit such as `'500ms'`, `'5s'` or `'1h'`, or a `Temporal.Duration`. */
// Described by its shape, so that a program compiles without the types of Temporal.
export type Duration = number | string | { readonly [Symbol.toStringTag]: 'Temporal.Duration' }

export interface ClientOptions extends Pick<LockOptions, 'wait' | 'ttl' | 'label'> {
  /**
   * Prepended to every name. Default: `lock:` on Redis and Redlock, `lock/` on etcd, `/locks` on
   * ZooKeeper, and none elsewhere.
   */
  prefix?: string
  /** Replaces the password in the URL. A function is called for each new connection. */
  password?: string | (() => string | PromiseLike<string>)
  /** A file with the password, which is read for each new connection. */
  passwordFile?: string
  /** Default: 5 s. */
  connectTimeout?: Duration
  /** The timeout of one request. Default: 5 s. */
  callTimeout?: Duration
  /** Added to fencing tokens, after a migration from another store. */
  tokenBase?: number
  /** Called with each event of this client's locks, for metrics. A promise is not awaited. */
  onEvent?: (event: LockEvent) => void
}

export interface LeaseOptions {
  /** How long the lock outlives a holder that crashed. Default: 30 s on most stores. */
  ttl?: Duration
  /** Shown by `inspect` and `leasehold status`. */
  label?: string
  /** Lose the lock after this long. */
  atMost?: Duration
  /** Renew only while `guard.progress()` is called this often. */
  progressWithin?: Duration
}

export interface JobOptions extends LeaseOptions {
  /** Let a later call for the same period or occurrence run the job if this run fails. */
  retryFailed?: boolean
  /** For interval timers that start at different times. All hosts must set it. */
  unaligned?: boolean
  /** Leave a record of each run, for `jobs` and `leasehold jobs`. */
  record?: boolean
  /** How late a run may be before the record counts as overdue. */
  overdueAfter?: Duration
}

export interface CronOptions extends Omit<JobOptions, 'unaligned'> {
  /** An IANA name, such as `'Europe/Berlin'` or `'UTC'`. */
  timezone: string
  /**
   * How long after an occurrence a late call still runs it. Default: one hour, or half the time to
   * the next occurrence if that is less.
   */
  deadline?: Duration
  /**
   * How long a call waits for an unavailable store or an earlier run, at most until the deadline.
   * By default it does not wait, whatever the client's `wait` is.
   */
  wait?: Duration
  /**
   * Skip the call instead of rejecting with `Busy` if an earlier run still holds the lock. The
   * record does not count that as a miss.
   */
  skipIfBusy?: boolean
}

export interface CandidateOptions extends LeaseOptions {
  /**
   * How long to wait for the lock or for an unavailable store. `Infinity` waits without a limit, as
   * permits do by default. Other locks give up after about 30 s, or after their TTL if that is longer.
   */
  wait?: Duration
}

export interface LockOptions extends CandidateOptions {
  /** Acquire only one of the names, whichever is free. `guard.name` tells which. */
  any?: boolean
  /** Acquire a read lock. The plain lock of the same name is the write lock. */
  shared?: boolean
  /** Acquire one permit of a semaphore of this size. */
  permits?: number
  /** Acquire so many of those permits instead of one. */
  weight?: number
  /** Keep the name taken for this long, even after the release. With `permits`, a rate limit. */
  atLeast?: Duration
  /** If `false`, the lock expires after `ttl` unless it is extended. */
  renew?: boolean
}

export type AdoptOptions = Pick<LockOptions, 'atMost' | 'progressWithin' | 'renew'>

export interface Abortable {
  /** Stops waiting: the call rejects with the signal's reason. */
  signal?: AbortSignal
}

/** A holder of a lock. Times are in milliseconds; a field is `null` if the store cannot tell. */
export interface Holder {
  description: string
  owner: string
  /** `kept`: released but within its minimum hold. `foreign`: written by another library. */
  kind: 'held' | 'kept' | 'foreign'
  mode: 'exclusive' | 'shared' | 'permit'
  fencingToken: number | null
  remaining: number | null
  heldFor: number | null
  label: string | null
  host: string | null
  pid: number | null
}

/** A snapshot of a lock: its holders and the number of waiters. */
export interface Status {
  name: string
  holders: Holder[]
  waiting: number
}

/** The leader of an election. `value` is empty until the leader has published it. */
export interface Leader {
  term: number
  value: string
}

/** What happened to one name of a lock. */
export interface LockEvent {
  kind: 'acquired' | 'not_acquired' | 'released' | 'expired' | 'lost' | 'renewal_failing'
  lock: string
  /** Milliseconds waited or held, or for `renewal_failing` the validity left. */
  duration: number
  fencingToken: number | null
  /** One of a few fixed words, so it suits a metric's label. */
  reason: string | null
  /** The text of the error, if there was one. */
  message: string | null
}

export interface LogRecord {
  /** Only a `verbose` logger gets `debug` and `info`, for skipped jobs and the debug log. */
  level: 'debug' | 'info' | 'warn' | 'error'
  message: string
}
