// Runs statements on the user's connection. It imports no driver: it recognizes them by shape.

import { errorMonitor } from 'node:events'
import { kindOf } from './arguments'
import { explainIdleTimeout } from './claims'

/**
 * One connection of `pg` or `mysql2`; a transaction of Prisma, Drizzle, Kysely, Knex or
 * postgres.js; or a callback for any other driver.
 */
export type Connection =
  | QueryCallback
  // A second call signature would leave the parameters of a callback without inferred types.
  | { query: CallableFunction }
  | { $queryRawUnsafe: CallableFunction }
  | { transaction: CallableFunction }
  | { unsafe: CallableFunction }

/** Runs statements in the caller's transaction. */
export interface QueryCallback {
  dialect: 'postgres' | 'mysql' | 'sqlite'
  /** Returns an array of rows. Placeholders are `$1` on PostgreSQL and `?` elsewhere. */
  // biome-ignore lint/suspicious/noExplicitAny: each driver has its own type for parameters
  query(sql: string, values: any[]): unknown
}

/** @internal */
export interface Session {
  dialect: QueryCallback['dialect']
  /** Set for a pool: how to get a transaction from it. */
  poolHint?: string
  /** Runs a statement, and returns the values of its first row. */
  first(sql: string, values?: unknown[]): Promise<unknown[] | undefined>
  /** Whether a transaction has begun, if the driver can tell without provoking an error. */
  hasBegun?(): Promise<boolean>
  /** True if the driver knows that its next statement runs in a transaction. False proves nothing. */
  inTransaction?(): boolean
}

// biome-ignore lint/suspicious/noExplicitAny: the drivers are not dependencies
type Driver = any

const TAKE_ONE =
  'take one with connect() or getConnection(), begin a transaction on it, and pass that'

/** @internal */
export function sessionOf(db: Driver): Session {
  if (has(db, 'query') && typeof db.dialect === 'string')
    return session(db.dialect, undefined, (sql, values) => db.query(sql, values))
  if (has(db, 'query', 'escapeLiteral') || (has(db, 'query', 'connect') && 'idleCount' in db))
    return pg(db)
  if (has(db, 'query', 'execute', 'escapeId')) return mysql2(db)
  if (has(db, '$queryRawUnsafe')) return prisma(db)
  if (has(db?.dialect, 'sqlToQuery')) return drizzle(db)
  if (has(db, 'executeQuery', 'withoutPlugins')) return kysely(db)
  if (has(db, 'raw', 'queryBuilder')) return knex(db)
  if (has(db, 'unsafe', 'typed')) return postgresJs(db)
  if (has(db, 'eval')) throw new TypeError('expected a SQL connection: for Redis, call claimRedis')
  throw new TypeError(
    'expected a connection of pg or mysql2, a transaction of Prisma, Drizzle, Kysely, Knex or ' +
      `postgres.js, or { dialect, query }, not ${kindOf(db)}`,
  )
}

function pg(db: Driver): Session {
  const hint = has(db, 'escapeLiteral') ? undefined : TAKE_ONE
  const query = async (sql: string, values: unknown[]) => (await db.query(sql, values)).rows
  // An idle connection reports its end as an event, and no query gets that error.
  if (db.listeners?.(errorMonitor).includes(explainIdleTimeout) === false)
    db.on(errorMonitor, explainIdleTimeout)
  // The status is outdated while a statement is under way, which may be a COMMIT.
  const inTransaction = () => db.readyForQuery === true && db.getTransactionStatus?.() === 'T'
  return { ...session('postgres', hint, query), inTransaction }
}

function mysql2(db: Driver): Session {
  const promised = has(db, 'promise') ? db.promise() : db
  const query = async (sql: string, values?: unknown[]) =>
    (await promised.query({ sql, nestTables: false }, values))[0]
  const hasBegun = async () => ((await query('DO 0')).serverStatus & 1) === 1
  return { ...session('mysql', has(db, 'getConnection') ? TAKE_ONE : undefined, query), hasBegun }
}

function prisma(db: Driver): Session {
  const hint = has(db, '$connect')
    ? 'pass the tx of prisma.$transaction(async (tx) => …)'
    : undefined
  const dialect = db._activeProvider === 'postgresql' ? 'postgres' : db._activeProvider
  return session(dialect, hint, (sql, values) => db.$queryRawUnsafe(sql, ...values))
}

function drizzle(db: Driver): Session {
  if (db.resultKind === 'sync') {
    throw new TypeError(
      "Drizzle's synchronous SQLite transactions commit before a claim can be awaited: use an " +
        'async driver such as libsql, or run BEGIN yourself and pass { dialect, query }',
    )
  }
  const hint = has(db, 'rollback') ? undefined : 'pass the tx of db.transaction(async (tx) => …)'
  const dialect = dialectOf(db.dialect.escapeName('a') + db.dialect.escapeParam(0))
  return session(dialect, hint, async (sql, params) => {
    const statement = { getSQL: () => ({ toQuery: () => ({ sql, params }) }) }
    if (dialect === 'sqlite') return db.all(statement)
    const result = await db.execute(statement) // in the format of the underlying driver
    return result.rows ?? (dialect === 'mysql' ? result[0] : result)
  })
}

function kysely(db: Driver): Session {
  const hint = db.isTransaction
    ? undefined
    : 'pass the tx of db.transaction().execute(async (tx) => …)'
  const plain = db.withoutPlugins()
  const sample = plain.selectFrom('a').where('a', '=', 1).compile()
  return session(dialectOf(sample.sql), hint, async (sql, parameters) => {
    const query = { kind: 'RawNode', sqlFragments: [sql], parameters: [] }
    return (await plain.executeQuery({ ...sample, query, sql, parameters })).rows
  })
}

function knex(db: Driver): Session {
  const hint = db.isTransaction ? undefined : 'pass the tx of knex.transaction(async (tx) => …)'
  const dialect = db.client.dialect.replace('postgresql', 'postgres').replace('sqlite3', 'sqlite')
  return session(dialect, hint, async (sql, values) => {
    const result = await db.raw(sql.replace(/\$\d/g, '?'), values) // in the driver's format
    return result?.rows ?? (dialect === 'mysql' ? result[0] : result)
  })
}

function postgresJs(db: Driver): Session {
  const hint = has(db, 'reserve') ? 'pass the tx of sql.begin(async (tx) => …)' : undefined
  return session('postgres', hint, (sql, values) => db.unsafe(sql, values))
}

/** By the style of an identifier and a placeholder, because bundlers minify class names. */
function dialectOf(sql: string): string {
  if (sql.includes('$1')) return 'postgres'
  if (sql.includes('`')) return 'mysql'
  return sql.includes('?') ? 'sqlite' : 'unknown'
}

function session(
  dialect: string,
  poolHint: string | undefined,
  query: QueryCallback['query'],
): Session {
  if (dialect !== 'postgres' && dialect !== 'mysql' && dialect !== 'sqlite')
    throw new TypeError(`dialect must be postgres, mysql or sqlite, not "${dialect}"`)
  const first = async (sql: string, values: unknown[] = []) => {
    const rows = await query(sql, values)
    if (Array.isArray(rows)) return rows[0] ? Object.values(rows[0]) : undefined
    // Drivers return anything for other statements.
    if (!sql.startsWith('SELECT')) return undefined
    throw new TypeError(`the query callback must return an array of rows, not ${kindOf(rows)}`)
  }
  return { dialect, poolHint, first }
}

function has(db: Driver, ...methods: string[]): boolean {
  return methods.every((it) => typeof db?.[it] === 'function')
}
