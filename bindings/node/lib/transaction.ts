// `Lock.transaction`: locks, begins, claims, works, checks, commits and releases.

import { checkWork, encode, entries } from './arguments'
import { type Body, openTransaction } from './begin'
import { tokensOf } from './claims'
import { type ClaimOptions, run } from './fence-sql'
import type { Guard } from './guard'
import type { Lock } from './lock'
import { sessionOf } from './sessions'
import type { Abortable } from './types'
import { refuseUnfinished } from './unfinished'

/**
 * A pool or an idle connection of `pg` or `mysql2`; the client of Prisma, Drizzle, Kysely, Knex,
 * postgres.js or Sequelize 6; a `DataSource` of TypeORM; or an `EntityManager` of MikroORM.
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
  const { dialect, transact } = sessionOf(db)
  if (!transact) throw openTransaction()
  checkWork(work)
  for (const [key] of entries(options, extra)) {
    if (!OPTIONS.includes(key))
      throw new TypeError(`unknown option "${key}"; the options here are ${OPTIONS.join(', ')}`)
  }
  const { signal, idleTimeout, transactionOptions } = options ?? {}

  let committing: Promise<T> | undefined
  const locked = async (guard: Guard, signal: AbortSignal) => {
    const request = { dialect, tokens: tokensOf(guard), ttl: guard.ttl }
    const steps = (isAfterWork: boolean) =>
      guard.transactionSteps(
        { ...request, isFresh: true, canRestart: true, isAfterWork },
        encode({ idleTimeout }),
      )
    const claim = steps(false)
    const begin = (body: Body) => transact(body, transactionOptions)
    while (true) {
      const ended: Promise<T | typeof RESTART> = resultOf(begin, async (tx) => {
        const session = sessionOf(tx)
        const pause = await run(claim, session)
        guard.check()
        if (signal.aborted) throw signal.reason
        if (pause === 'commit') return RESTART
        if (pause === 'rollback') throw RESTART
        const result = await work(tx as TransactionOf<Db>, guard, signal)
        await refuseUnfinished(result)
        await session.flush?.()
        await run(steps(true), session)
        guard.check()
        committing = ended as Promise<T>
        return result
      })
      const result = await ended.catch((error) =>
        error === RESTART ? error : Promise.reject(error),
      )
      if (result !== RESTART) return result as T
    }
  }
  try {
    return await lock.run(locked, { signal })
  } catch (error) {
    // Once the checks have passed, only the commit decides. A later writer waits for it.
    if (committing) return committing
    throw error
  }
}

/** Ends a transaction whose claim goes on in the next one. Libraries expect to catch an error. */
const RESTART = new Error('the claim goes on in a new transaction')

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
