// `Lock.transaction`: locks, begins, claims, works, checks, commits and releases.

import { checkWork, entries } from './arguments'
import { type Body, openTransaction } from './begin'
import { invalid, tokensOf } from './claims'
import { type ClaimOptions, claimOn, textOf } from './fence-sql'
import type { Guard } from './guard'
import type { Lock } from './lock'
import { type Session, sessionOf } from './sessions'
import type { Abortable } from './types'
import { refuseUnfinished } from './unfinished'

/**
 * A pool or an idle connection of `pg` or `mysql2`; the client of Prisma, Drizzle, Kysely, Knex,
 * postgres.js or Sequelize; a `DataSource` of TypeORM; or an `EntityManager` of MikroORM.
 */
export type Database =
  | { $transaction: CallableFunction }
  | { transaction: CallableFunction }
  | { transactional: CallableFunction }
  | { begin: CallableFunction }
  | { query: CallableFunction; end: CallableFunction }

/** What the library of `Db` runs a transaction's queries on. */
export type TransactionOf<Db> = TypesOf<Db>[0]

export interface TransactionOptions<Db> extends Abortable, Pick<ClaimOptions, 'idleTimeout'> {
  /** Passed to the library's own function for transactions, as `{ timeout }` is to Prisma's. */
  transactionOptions?: TypesOf<Db>[1]
}

/** Work in a transaction under a lock. `signal` is that of `Work`. */
export type TransactionWork<Db, T> = (
  tx: TransactionOf<Db>,
  guard: Guard,
  signal: AbortSignal,
) => T | PromiseLike<T>

type Callback<Tx> = (tx: Tx) => never

/** The types of a library's transaction and of its options. `infer` reads the last overload. */
// biome-ignore format: it is a table
type TypesOf<Db> =
  // any
  0 extends 1 & Db ? [Db, Db] :
  // Prisma
  Db extends { $transaction(work: Callback<infer Tx>, options?: infer O): unknown } ? [Tx, O] :
  // MikroORM
  Db extends { transactional(work: never, options?: infer O): unknown } ? [Db, O] :
  // postgres.js
  Db extends { begin(mode: string, work: Callback<infer Tx>): unknown } ? [Tx, string] :
  // TypeORM
  Db extends { getRepository: unknown; transaction(level: infer O, work: Callback<infer Tx>): unknown } ? [Tx, O] :
  // Sequelize
  Db extends { getDialect: unknown; transaction(options?: infer O): Promise<infer Tx> } ? [Tx, O] :
  // Kysely
  Db extends { transaction(): { execute(work: Callback<infer Tx>): unknown } } ? [Tx, never] :
  // Drizzle and Knex
  Db extends { transaction(work: Callback<infer Tx>, options?: infer O): unknown } ? [Tx, O] :
  // mysql2 with callbacks, and its pool
  Db extends { promise(): infer Promised } ? TypesOf<Promised> :
  Db extends { getConnection(): Promise<infer Tx> } ? [Tx, never] :
  // the pool of pg
  Db extends { idleCount: number; connect(use: (error: never, tx: infer Tx, done: never) => void): void } ? [NonNullable<Tx>, never] :
  // one connection
  [Db, never]

/** @internal */
export async function transaction<Db, T>(
  lock: Lock,
  db: Db,
  work: TransactionWork<Db, T>,
  options: TransactionOptions<Db> | undefined,
  extra: never[],
): Promise<T> {
  const { transact } = sessionOf(db)
  if (!transact) throw openTransaction()
  checkWork(work)
  for (const [key] of entries(options, extra)) {
    if (!OPTIONS.includes(key))
      throw new TypeError(`unknown option "${key}"; the options here are ${OPTIONS.join(', ')}`)
  }
  const { signal, idleTimeout, transactionOptions } = options ?? {}

  let committing: Promise<T> | undefined
  const locked = (guard: Guard, signal: AbortSignal) => {
    const begin = (body: Body) => transact(body, transactionOptions)
    const ended: Promise<T> = resultOf(begin, async (tx) => {
      const session = sessionOf(tx)
      await claimOn(session, guard, { idleTimeout }, true)
      const result = await work(tx as TransactionOf<Db>, guard, signal)
      await refuseUnfinished(result)
      await session.flush?.()
      await checkStillOpen(session, guard)
      guard.check()
      committing = ended
      return result
    })
    return ended
  }
  try {
    return await lock.run(locked, { signal })
  } catch (error) {
    // Once the checks have passed, only the commit decides. The claim protects it from a later loss.
    if (committing) return committing
    throw error
  }
}

const OPTIONS = ['signal', 'idleTimeout', 'transactionOptions']

/**
 * Never settles before `body` has, and prefers its error to that of a rollback. Some libraries
 * settle as soon as their connection or their transaction ends.
 */
async function resultOf<T>(
  begin: (body: Body) => Promise<unknown>,
  body: (tx: unknown) => Promise<T>,
): Promise<T> {
  let running: Promise<T> | undefined
  try {
    await begin((tx) => (running = body(tx)))
  } finally {
    await running
  }
  return running as Promise<T>
}

/** If the work has hidden the end of its transaction, COMMIT would succeed and store nothing. */
async function checkStillOpen(session: Session, guard: Guard): Promise<void> {
  if (await (session.dialect === 'postgres' ? isOpen(session) : hasClaim(session, guard))) return
  throw invalid(
    'the transaction ended before the work did, so its changes may not be stored',
    'let the work throw the errors of its queries, such as a deadlock, and send no COMMIT or ROLLBACK',
  )
}

/** It rejects in an aborted transaction. The work may have changed the role, so it reads no table. */
async function isOpen(session: Session): Promise<boolean> {
  try {
    if (!session.inTransaction?.()) await session.first('SAVEPOINT leasehold')
    return true
  } catch (error) {
    if (/25P01|transaction blocks/.test(textOf(error))) return false
    throw error
  }
}

/** MySQL and SQLite roll back by themselves, as after a deadlock, and that undoes the claim. */
async function hasClaim(session: Session, guard: Guard): Promise<boolean> {
  const [[name, token]] = tokensOf(guard)
  const resource = session.dialect === 'mysql' ? Buffer.from(name) : name
  const mark = await session.first('SELECT fence FROM fences WHERE resource = ?', [resource])
  return Number(mark?.[0]) === token
}
