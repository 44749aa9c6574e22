// Makes a SQL database reject the writes of a stale holder. The addon decides each statement, and
// this runs them on the user's connection.

import { encode } from './arguments'
import { checkHeld, isGuard, Stale, tokensOf } from './claims'
import { dispatcher } from './dispatcher'
import { translated } from './errors'
import type { Guard } from './guard'
import type { ClaimRequest, Outcome, Pause, Step, Steps } from './native'
import { type Connection, type Session, sessionOf } from './sessions'
import type { Duration } from './types'

export interface ClaimOptions {
  /** If false, you guarantee that a MySQL transaction has read nothing yet. */
  checkIsolation?: boolean
  /**
   * How long the transaction may send nothing before PostgreSQL ends it; 0 sets no timeout. With a
   * guard, the default is 15 minutes or its TTL, whichever is longer, unless the database has a
   * shorter one.
   */
  idleTimeout?: Duration
}

/**
 * Records the guard's fencing token, and makes other claims wait until this transaction ends. Call
 * it before the transaction reads anything, and roll back if it rejects.
 *
 * Rejects with `Stale` if a later holder has claimed the resource, and PostgreSQL then aborts the
 * transaction. Rejects with `Lost` if the guard no longer holds its lock, and with `Invalid` if
 * there is no transaction or no table, or if the transaction may read stale rows.
 *
 * @param guard A guard, all of whose names are claimed, or a fencing token for each resource.
 */
export async function claim(
  connection: Connection,
  guard: Guard | Readonly<Record<string, number>>,
  options?: ClaimOptions,
): Promise<void> {
  const session = sessionOf(connection)
  const { dialect, poolHint } = session
  const ttl = isGuard(guard) ? guard.ttl : null
  const request: ClaimRequest = { dialect, tokens: tokensOf(guard), ttl }
  const steps = translated(() => dispatcher.host.claim(JSON.stringify(request), encode(options)))
  if (poolHint) throw new TypeError(`expected one connection, not a pool: ${poolHint}`)
  // Only where needed: an await would let a statement overtake a claim that nobody awaits.
  await run(steps, session, session.hasBegun ? await session.hasBegun() : undefined)
  checkHeld(guard)
}

/** Creates the table `fences` unless it exists. It also accepts a pool. */
export async function createTable(connection: Connection): Promise<void> {
  const session = sessionOf(connection)
  await run(dispatcher.host.createTable(session.dialect), session)
}

/** @internal Runs `steps` until they end, or need a new transaction. */
export async function run(steps: Steps, session: Session, hasBegun?: boolean): Promise<Pause> {
  let outcome: Outcome = {}
  let failure: { cause: unknown } | undefined
  while (true) {
    const inTransaction = session.inTransaction?.() || hasBegun
    const step = next(steps, { ...outcome, inTransaction }, outcome.error ? failure : undefined)
    if (step === 'rethrow') throw failure?.cause
    if (typeof step === 'string') return step
    const [sql, values] = step
    const bound = values.map((it) => (typeof it === 'object' ? Buffer.from(it.bytes) : it))
    try {
      const row = await session.first(sql, bound)
      outcome = { row: row?.map((it) => (it === null || it === undefined ? null : String(it))) }
    } catch (cause) {
      outcome = { error: textOf(cause) }
      failure = { cause }
    }
  }
}

function next(steps: Steps, outcome: Outcome, failure?: { cause: unknown }): Step {
  try {
    return JSON.parse(translated(() => steps.next(JSON.stringify(outcome))))
  } catch (error) {
    const { code, lock, fencing_token, seen } = Object(error)
    if (code === 'stale') throw new Stale(lock, fencing_token, seen)
    throw Object.assign(error as Error, failure)
  }
}

/** Drivers report a SQLSTATE in different fields, and ORMs wrap their errors. */
function textOf(error: unknown): string {
  if (!error) return ''
  const { code, sqlState, message, cause } = error as Record<string, unknown>
  // Drizzle quotes the parameters, and a lock's name may look like a code.
  const [text] = `${message}`.split('\nparams: ')
  return `${code} ${sqlState} ${text}\n${textOf(cause)}`.toWellFormed()
}
