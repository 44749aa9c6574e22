// Runs statements and transactions on the user's database. It imports no library: it recognizes
// them by shape.

import { errorMonitor } from 'node:events'
import { kindOf } from './arguments'
import { type Body, transactOnConnection, transactOnLoan } from './begin'
import { explainIdleTimeout } from './claims'

/**
 * One connection of `pg` or `mysql2`; a transaction of Prisma, Drizzle, Kysely, Knex,
 * postgres.js, TypeORM, Sequelize or MikroORM; or a callback for any other driver.
 */
export type Connection =
  | QueryCallback
  // A second call signature would leave the parameters of a callback without inferred types.
  | { query: CallableFunction }
  | { $queryRawUnsafe: CallableFunction }
  | { transaction: CallableFunction }
  | { unsafe: CallableFunction }
  | { afterCommit: CallableFunction }
  | { transactional: CallableFunction }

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
  /** Runs `body` in a new transaction. A transaction and a callback cannot begin one. */
  transact?(body: Body, options: unknown): Promise<unknown>
  /** Writes the changes that the library has kept in memory. */
  flush?(): Promise<void>
}

// biome-ignore lint/suspicious/noExplicitAny: the drivers are not dependencies
type Driver = any

const TAKE_ONE =
  'take one with connect() or getConnection(), begin a transaction on it, and pass that'

/** @internal */
export function sessionOf(db: Driver): Session {
  if (has(db, 'query') && typeof db.dialect === 'string')
    return session(db.dialect, (sql, values) => db.query(sql, values))
  if (has(db, 'query', 'escapeLiteral') || (has(db, 'query', 'connect') && 'idleCount' in db))
    return pg(db)
  if (has(db, 'query', 'execute', 'escapeId')) return mysql2(db)
  if (has(db, '$queryRawUnsafe')) return prisma(db)
  if (has(db?.dialect, 'sqlToQuery')) return drizzle(db)
  if (has(db, 'executeQuery', 'withoutPlugins')) return kysely(db)
  if (has(db, 'raw', 'queryBuilder')) return knex(db)
  if (has(db, 'unsafe', 'typed')) return postgresJs(db)
  if (has(db, 'query', 'getRepository')) return typeorm(db.manager ?? db)
  if (has(db, 'query', 'startTransaction', 'getTable')) return typeorm(db.manager)
  if (has(db, 'query', 'getDialect')) return sequelize(db)
  if (has(db, 'afterCommit') && db.sequelize) return sequelize(db.sequelize, db)
  if (has(db, 'execute', 'transactional', 'flush')) return mikroOrm(db)
  if (has(db, 'eval')) throw new TypeError('expected a SQL connection: for Redis, call claimRedis')
  throw new TypeError(
    'expected a connection of pg, mysql2, Prisma, Drizzle, Kysely, Knex, postgres.js, TypeORM, ' +
      `Sequelize or MikroORM (orm.em), or for a claim { dialect, query }, not ${kindOf(db)}`,
  )
}

function pg(db: Driver): Session {
  const base = session('postgres', async (sql, values) => (await db.query(sql, values)).rows)
  if (!has(db, 'escapeLiteral'))
    return { ...base, poolHint: TAKE_ONE, transact: withoutOptions((body) => pgPool(db, body)) }
  // An idle connection reports its end as an event, and no query gets that error.
  if (db.listeners?.(errorMonitor).includes(explainIdleTimeout) === false)
    db.on(errorMonitor, explainIdleTimeout)
  // The status is outdated while a statement is under way, which may be a COMMIT.
  const inTransaction = () => db.readyForQuery === true && db.getTransactionStatus?.() === 'T'
  // The times are equal in the first statement of a transaction, if it has no parameters.
  const hasBegun = async () =>
    (await base.first('SELECT 1 WHERE now() <> statement_timestamp()')) !== undefined
  const transact = withoutOptions((body) => transactOnConnection(db, db, hasBegun, body))
  return { ...base, inTransaction, transact }
}

async function pgPool(pool: Driver, body: Body): Promise<void> {
  const connection = await pool.connect()
  // The pool does not listen to a connection that it has lent, so an error would end the process.
  const errors: Error[] = []
  const remember = (error: Error) => errors.push(error)
  connection.on('error', remember)
  const end = (isClean: boolean) => connection.off('error', remember).release(!isClean)
  await transactOnLoan({ connection, end }, body).catch((error) => {
    // That message does not say why the connection has ended.
    throw String(error?.message).endsWith('is not queryable') ? (errors[0] ?? error) : error
  })
}

function mysql2(db: Driver): Session {
  const promised = has(db, 'promise') ? db.promise() : db
  const query = async (sql: string, values?: unknown[]) =>
    (await promised.query({ sql, nestTables: false }, values))[0]
  const base = session('mysql', query)
  if (has(db, 'getConnection')) {
    const transact = withoutOptions((body) => mysql2Pool(promised, body))
    return { ...base, poolHint: TAKE_ONE, transact }
  }
  const hasBegun = async () => ((await query('DO 0')).serverStatus & 1) === 1
  const transact = withoutOptions((body) =>
    transactOnConnection(promised, promised.connection, hasBegun, body),
  )
  return { ...base, hasBegun, transact }
}

async function mysql2Pool(pool: Driver, body: Body): Promise<void> {
  const connection = await pool.getConnection()
  const end = (isClean: boolean) => (isClean ? connection.release() : connection.destroy())
  await transactOnLoan({ connection, end }, body)
}

function prisma(db: Driver): Session {
  const dialect = db._activeProvider === 'postgresql' ? 'postgres' : db._activeProvider
  const base = session(dialect, (sql, values) => db.$queryRawUnsafe(sql, ...values))
  if (!has(db, '$connect')) return base
  return pool(base, 'prisma.$transaction', (body, options) => db.$transaction(body, options))
}

function drizzle(db: Driver): Session {
  if (db.resultKind === 'sync') {
    throw new TypeError(
      "Drizzle's synchronous SQLite transactions commit before a claim can be awaited: use an " +
        'async driver such as libsql, or run BEGIN yourself and pass { dialect, query } to claim',
    )
  }
  const dialect = dialectOf(db.dialect.escapeName('a') + db.dialect.escapeParam(0))
  const base = session(dialect, async (sql, params) => {
    const statement = { getSQL: () => ({ toQuery: () => ({ sql, params }) }) }
    if (dialect === 'sqlite') return db.all(statement)
    const result = await db.execute(statement) // in the format of the underlying driver
    return result.rows ?? (dialect === 'mysql' ? result[0] : result)
  })
  if (has(db, 'rollback')) return base
  return pool(base, 'db.transaction', (body, options) => db.transaction(body, options))
}

function kysely(db: Driver): Session {
  const plain = db.withoutPlugins()
  const sample = plain.selectFrom('a').where('a', '=', 1).compile()
  const base = session(dialectOf(sample.sql), async (sql, parameters) => {
    const query = { kind: 'RawNode', sqlFragments: [sql], parameters: [] }
    return (await plain.executeQuery({ ...sample, query, sql, parameters })).rows
  })
  if (db.isTransaction) return base
  const transact = withoutOptions((body) => db.transaction().execute(body))
  return pool(base, 'db.transaction().execute', transact)
}

function knex(db: Driver): Session {
  const dialect = db.client.dialect.replace('postgresql', 'postgres').replace('sqlite3', 'sqlite')
  const base = session(dialect, async (sql, values) => {
    const result = await db.raw(sql.replace(/\$\d/g, '?'), values) // in the driver's format
    return result?.rows ?? (dialect === 'mysql' ? result[0] : result)
  })
  if (db.isTransaction) return base
  return pool(base, 'knex.transaction', (body, options) => db.transaction(body, options))
}

function postgresJs(db: Driver): Session {
  const base = session('postgres', (sql, values) => db.unsafe(sql, values))
  if (!has(db, 'reserve')) return base
  return pool(base, 'sql.begin', (body, mode) => db.begin(mode ?? '', body))
}

function typeorm(manager: Driver): Session {
  const { driver } = manager.dataSource ?? manager.connection // its name before TypeORM 1.0
  const dialect = dialectOf(driver.escape('a') + driver.createParameter('a', 0))
  const base = session(dialect, (sql, values) => manager.query(sql, values))
  if (manager.queryRunner?.isTransactionActive) return base
  return pool(base, 'dataSource.transaction', (body, level) =>
    level ? manager.transaction(level, body) : manager.transaction(body),
  )
}

function sequelize(db: Driver, transaction?: unknown): Session {
  const base = session(db.getDialect().replace('mariadb', 'mysql'), async (sql, bind) => {
    let count = 0
    const numbered = sql.replaceAll('?', () => `$${++count}`)
    return (await db.query(numbered, { type: 'RAW', bind, transaction }))[0]
  })
  if (transaction) return base
  return pool(base, 'sequelize.transaction', (body, options) => db.transaction(options, body))
}

function mikroOrm(em: Driver): Session {
  const [scheme] = em.getPlatform().getDefaultClientUrl().split(':')
  const dialect = scheme.replace('postgresql', 'postgres') || 'sqlite'
  const base = session(dialect, (sql, values) => em.execute(sql.replace(/\$\d/g, '?'), values))
  if (em.isInTransaction()) return { ...base, flush: () => em.flush() }
  // Without `clear`, a read under the lock is answered with an entity that was loaded before it.
  return pool(base, 'em.transactional', (body, options) =>
    em.transactional(body, { clear: true, ...(options as object) }),
  )
}

type Transact = NonNullable<Session['transact']>

/** The session of a library's client, whose function `name` runs a transaction. */
function pool(base: Session, name: string, transact: Transact): Session {
  return { ...base, poolHint: `pass the tx of ${name}(async (tx) => …)`, transact }
}

function withoutOptions(transact: (body: Body) => Promise<unknown>): Transact {
  return (body, options) => {
    if (options === undefined) return transact(body)
    throw new TypeError(
      'pg, mysql2 and Kysely take no transactionOptions: set the isolation level on the ' +
        'connection, or begin the transaction inside lock.run and call claim',
    )
  }
}

/** By the style of an identifier and a placeholder, because bundlers minify class names. */
function dialectOf(sql: string): string {
  if (sql.includes('$1')) return 'postgres'
  if (sql.includes('`')) return 'mysql'
  return sql.includes('?') ? 'sqlite' : 'unknown'
}

function session(dialect: string, query: QueryCallback['query']): Session {
  if (dialect !== 'postgres' && dialect !== 'mysql' && dialect !== 'sqlite')
    throw new TypeError(`dialect must be postgres, mysql or sqlite, not "${dialect}"`)
  const first = async (sql: string, values: unknown[] = []) => {
    const rows = await query(sql, values)
    if (Array.isArray(rows)) return rows[0] ? Object.values(rows[0]) : undefined
    // Drivers return anything for other statements.
    if (!sql.startsWith('SELECT')) return undefined
    throw new TypeError(`the query callback must return an array of rows, not ${kindOf(rows)}`)
  }
  return { dialect, first }
}

function has(db: Driver, ...methods: string[]): boolean {
  return methods.every((it) => typeof db?.[it] === 'function')
}
