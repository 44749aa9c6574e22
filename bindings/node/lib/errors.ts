import type { Failure } from './native'

/** The base class of Leasehold's errors. */
export class LeaseholdError extends Error {
  override name = 'LeaseholdError'
  declare readonly code:
    | 'ambiguous'
    | 'busy'
    | 'closed'
    | 'conflict'
    | 'contended'
    | 'denied'
    | 'internal'
    | 'invalid'
    | 'lost'
    | 'protocol'
    | 'unavailable'
    | 'unsupported'
  /** What to do about it. */
  declare readonly hint?: string
  /** The name of the lock concerned. */
  declare readonly lock?: string
  /** Whether the same call may succeed later. */
  readonly retryable: boolean = false
}

/** The wait timed out while others held the lock, or with the code `contended` competed for it. */
export class Busy extends LeaseholdError {
  override name = 'Busy'
  /** A description of the holder, if it is known. The next three fields are the holder's too. */
  declare readonly holder?: string
  declare readonly label?: string
  declare readonly host?: string
  declare readonly pid?: number
}

/** The lock is no longer held, so the work may have overlapped with another holder's. */
export class Lost extends LeaseholdError {
  override name = 'Lost'
  declare readonly reason:
    | 'expired'
    | 'missing'
    | 'revoked'
    | 'session_ended'
    | 'taken'
    | 'released'
  /** What the work passed to `run` returned. If it threw, the error is the `cause`. */
  declare result?: unknown
}

/** The store cannot be reached or did not respond in time. */
export class Unavailable extends LeaseholdError {
  override name = 'Unavailable'
}

/** A name, URL or option has a value that is not allowed. */
export class Invalid extends LeaseholdError {
  override name = 'Invalid'
  override readonly code = 'invalid'
}

const classes: Record<string, typeof LeaseholdError | undefined> = {
  ambiguous: Unavailable,
  busy: Busy,
  contended: Busy,
  invalid: Invalid,
  lost: Lost,
  unavailable: Unavailable,
}

/** Calls into the addon, and turns what it throws into the classes above. */
export function translated<T>(call: () => T): T {
  try {
    return call()
  } catch (error) {
    const text = (error as Error).message
    if (!text.startsWith('{')) throw error
    throw toError(JSON.parse(text))
  }
}

/** @internal */
export function toError({ message, ...all }: Failure): Error {
  const fields = Object.fromEntries(Object.entries(all).filter(([, value]) => value !== null))
  if (all.code === 'type') return new TypeError(message)
  if (message.includes('UnknownIssuer') && process.env.NODE_EXTRA_CA_CERTS) {
    fields.hint = `NODE_EXTRA_CA_CERTS does not apply to native code; ${fields.hint}`
  }
  return Object.assign(new (classes[all.code] ?? LeaseholdError)(message), fields)
}
