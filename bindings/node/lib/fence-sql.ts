// Makes a SQL database reject the writes of a stale holder. The table and the statements are those
// of `leasehold fence sql`, so programs in other languages fence each other too.

import { encode, tag } from './arguments'
import { checkHeld, invalid, isGuard, Stale, tokensOf } from './claims'
import { dispatcher } from './dispatcher'
import { Invalid, Lost, translated } from './errors'
import type { Guard } from './guard'
import { type Connection, type Session, sessionOf } from './sessions'
import type { Duration } from './types'

export interface ClaimOptions {
  /** If false, you guarantee that a MySQL transaction has read nothing yet. */
  checkIsolation?: boolean
  /**
   * How long the transaction may send nothing before PostgreSQL ends it; 0 sets no timeout. With a
   * guard, the default is 15 minutes or its TTL, whichever is longer.
   */
  idleTimeout?: Duration
}

const IDLE_TIMEOUT = 15 * 60_000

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
  options: ClaimOptions = {},
): Promise<void> {
  return claimOn(sessionOf(connection), guard, options)
}

/** @internal Claims as the first statement of a transaction. */
export function claimFirst(session: Session, guard: Guard, options: ClaimOptions): Promise<void> {
  return claimOn(session, guard, { ...options, checkIsolation: false })
}

async function claimOn(session: Session, guard: unknown, options: ClaimOptions): Promise<void> {
  const [tokens, { checkIsolation, idleTimeout }] = [tokensOf(guard), validated(options)]
  if (session.poolHint)
    throw new TypeError(`expected one connection, not a pool: ${session.poolHint}`)
  const { dialect, first } = session
  const sql = statements[dialect]
  const idle = idleTimeout ?? (isGuard(guard) ? Math.max(guard.ttl, IDLE_TIMEOUT) : 0)
  try {
    if (dialect === 'mysql') await prepareMysql(session, checkIsolation)
    else if (dialect === 'sqlite') await prepareSqlite(session)
    else if (!session.inTransaction?.()) await preparePostgres(session)
    for (const [name, token] of tokens) {
      // The column is binary, so a string would depend on the connection's character set.
      const resource = dialect === 'mysql' ? Buffer.from(name) : name
      const claimed = await (dialect === 'postgres'
        ? claimPostgres(session, name, token, idle)
        : first(sql.claim, [resource, token]))
      const row = claimed ?? (await first(sql.seen, [resource]))
      judge(name, token, row?.[0])
    }
  } catch (cause) {
    if (!mentions(cause, /42P01|42S02|fences['"] does(n't| not) exist|no such table: fences/))
      throw cause
    const statement = sql.table.replace(/\s+/g, ' ')
    const hint = `call createTable() once, or add this to a migration: ${statement}`
    throw invalid('there is no table "fences"', hint, { cause })
  }
  checkHeld(guard)
}

/** Creates the table `fences` unless it exists. It also accepts a pool. */
export async function createTable(connection: Connection): Promise<void> {
  const session = sessionOf(connection)
  const usesBlock = session.dialect === 'postgres' && (await hasPlpgsql(session))
  await session.first(usesBlock ? POSTGRES_CONCURRENT_TABLE : statements[session.dialect].table)
}

const upsert = (name: string, token: string) => `\
INSERT INTO fences (resource, fence) VALUES (${name}, ${token})
ON CONFLICT (resource) DO UPDATE SET fence = excluded.fence
  WHERE coalesce(fences.fence, 0) <= excluded.fence
RETURNING fence`

/** Not public API: a test compares them with Rust's. */
export const statements = {
  postgres: {
    table: `\
CREATE TABLE IF NOT EXISTS fences (
  resource text PRIMARY KEY,
  fence bigint NOT NULL
)`,
    claim: upsert('$1', '$2'),
    seen: 'SELECT fence FROM fences WHERE resource = $1',
  },
  sqlite: {
    table: `\
CREATE TABLE IF NOT EXISTS fences (
  resource TEXT PRIMARY KEY,
  fence INTEGER NOT NULL
) WITHOUT ROWID`,
    claim: upsert('?', '?'),
    seen: 'SELECT fence FROM fences WHERE resource = ?',
  },
  mysql: {
    table: `\
CREATE TABLE IF NOT EXISTS fences (
  resource VARBINARY(512) PRIMARY KEY,
  fence BIGINT NOT NULL
) ENGINE = InnoDB`,
    claim: `\
INSERT INTO fences (resource, fence) VALUES (?, ?)
ON DUPLICATE KEY UPDATE fence = GREATEST(COALESCE(fence, 0), VALUES(fence))`,
    seen: 'SELECT fence FROM fences WHERE resource = ? FOR UPDATE',
  },
}

// A stale token fails a cast, which aborts the transaction and reports the mark. So the transaction
// cannot commit even if nobody awaits the claim.
const POSTGRES_ABORTING_CLAIM = statements.postgres.claim.replace(
  'coalesce(fences.fence, 0) <= excluded.fence',
  'CASE WHEN fences.fence > excluded.fence ' +
    "THEN CAST('stale fencing token, seen ' || fences.fence AS boolean) ELSE true END",
)

// Also sets the idle timeout, as SET LOCAL would.
const POSTGRES_TIMED_CLAIM = POSTGRES_ABORTING_CLAIM.replace(
  'VALUES ($1, $2)',
  () => "SELECT $1, $2 FROM set_config('idle_in_transaction_session_timeout', $3, true)",
)

// IF NOT EXISTS fails if another transaction commits the table meanwhile. The block keeps the
// caller's transaction usable, and its second attempt reports a conflict that was not this race.
// It has no dollar quotes, because Sequelize turns $$ into $.
const POSTGRES_CONCURRENT_TABLE = `\
DO 'BEGIN
${statements.postgres.table};
EXCEPTION WHEN unique_violation OR duplicate_table OR duplicate_object THEN
${statements.postgres.table};
END'`

/** Asks first: compatible databases may refuse the block, which would abort the transaction. */
async function hasPlpgsql({ first }: Session): Promise<boolean> {
  // A migration's callback may return no rows, and an emulator may lack the function.
  const version = await first('SELECT version()').catch(() => undefined)
  if (!/^PostgreSQL .*compiled by/.test(String(version?.[0]))) return false
  const usable = "lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE')"
  return (await first(`SELECT 1 FROM pg_language WHERE ${usable}`)) !== undefined
}

/** Any isolation level is safe: a claim fails with 40001 if its snapshot lacks another claim. */
async function preparePostgres(session: Session): Promise<void> {
  // The claim takes this lock anyway. Taking it explicitly fails outside a transaction.
  if (await fails(session, 'LOCK TABLE fences IN ROW EXCLUSIVE MODE', /25P01|transaction blocks/))
    throw noTransaction()
}

async function claimPostgres({ first }: Session, name: string, token: number, idle: number) {
  const timeout = String(Math.min(Math.ceil(idle), 2 ** 31 - 1)) // PostgreSQL takes no more
  try {
    if (idle) return await first(POSTGRES_TIMED_CLAIM, [name, token, timeout])
    return await first(POSTGRES_ABORTING_CLAIM, [name, token])
  } catch (error) {
    const seen = /stale fencing token, seen (\d+)/.exec(textOf(error))
    throw seen ? new Stale(name, token, Number(seen[1])) : error
  }
}

/** REPEATABLE READ keeps the snapshot of its first read, which may predate the claim. */
async function prepareMysql(session: Session, checkIsolation: boolean): Promise<void> {
  // MySQL runs the first comment and MariaDB the second.
  const level = '/*!50720 @@transaction_isolation */ /*M! @@tx_isolation */'
  const row = await session.first(`SELECT @@autocommit AS autocommit, ${level} AS level`)
  if (row?.length !== 2) throw new TypeError('the query callback must return an array of rows')
  const hasBegun = await (session.hasBegun?.() ??
    fails(session, 'SET TRANSACTION READ WRITE', /25001|while a transaction is in progress/))
  if (!hasBegun && Number(row[0])) throw noTransaction()
  if (hasBegun && checkIsolation && String(row[1]) === 'REPEATABLE-READ') {
    throw invalid(
      'under REPEATABLE READ, a transaction that has begun may read stale rows',
      'run SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED before BEGIN; or, if nothing ' +
        'is read between BEGIN and the claim, pass { checkIsolation: false }',
    )
  }
}

/** SQLite refuses a write from a stale snapshot by itself. */
async function prepareSqlite(session: Session): Promise<void> {
  if (await fails(session, 'BEGIN', /within a transaction/)) return
  await session.first('ROLLBACK')
  throw noTransaction()
}

function judge(name: string, token: number, value: unknown): void {
  const seen = Number(String(value)) // drivers return a bigint column as a string or a BigInt
  if (seen > token) throw new Stale(name, token, seen)
  if (seen === token) return
  throw invalid(
    `table "fences" has ${value ?? 'no row'} for ${JSON.stringify(name)} after a claim with ${token}`,
    'check its column types, triggers and row policies, and that a query callback returns the rows',
  )
}

function validated(options: ClaimOptions): { checkIsolation: boolean; idleTimeout?: number } {
  const { checkIsolation = true, idleTimeout, ...others } = options ?? {}
  const isValid = typeof checkIsolation === 'boolean' && Object.keys(others).length === 0
  if (tag(options) !== 'Object' || !isValid)
    throw new TypeError('the options of claim are { checkIsolation: boolean, idleTimeout }')
  if (idleTimeout === undefined) return { checkIsolation }
  const parse = () => dispatcher.host.duration('idle_timeout', encode({ idleTimeout }))
  return { checkIsolation, idleTimeout: translated(parse) }
}

/** Whether the statement fails with the expected error. Rejects with any other. */
async function fails(session: Session, sql: string, expected: RegExp): Promise<boolean> {
  try {
    await session.first(sql)
    return false
  } catch (error) {
    if (mentions(error, expected)) return true
    throw error
  }
}

function mentions(error: unknown, expected: RegExp): boolean {
  return expected.test(textOf(error))
}

/** Drivers report a SQLSTATE in different fields, and ORMs wrap their errors. */
function textOf(error: unknown): string {
  if (!error || error instanceof Lost || error instanceof Invalid) return ''
  const { code, sqlState, message, cause } = error as Record<string, unknown>
  return `${code} ${sqlState} ${message}\n${textOf(cause)}`
}

function noTransaction(): Invalid {
  return invalid(
    'the connection is not in a transaction, so the claim would protect nothing',
    'take one connection, run BEGIN on it, and claim before the first read',
  )
}
