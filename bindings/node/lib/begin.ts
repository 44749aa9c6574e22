// Runs a transaction on `pg` and `mysql2`, which have no function for that.

import { invalid } from './claims'

/** @internal Runs inside a transaction, which commits if it resolves and rolls back otherwise. */
export type Body = (tx: unknown) => Promise<unknown>

/** @internal */
export interface Queryable {
  query(sql: string): Promise<unknown>
}

/** @internal A connection that a pool has lent. */
export interface Loan {
  connection: Queryable
  /** Gives it back, or closes it if its transaction may still be open. */
  end(isClean: boolean): void
}

/** @internal */
export async function transactOnLoan({ connection, end }: Loan, body: Body): Promise<void> {
  let isClean = true
  try {
    await connection.query('BEGIN')
    await lend(connection, body)
    await connection.query('COMMIT')
  } catch (error) {
    await connection.query('ROLLBACK').catch(() => {
      isClean = false
    })
    throw error
  } finally {
    end(isClean)
  }
}

/** The methods of `pg` and `mysql2` that send a statement. */
const SENDING = ['query', 'execute', 'prepare', 'beginTransaction', 'commit', 'rollback']

/**
 * Gives `body` a view of the connection that refuses statements once `body` has ended. They would be
 * committed without the lock, or join the transaction of the connection's next user.
 */
async function lend(connection: Queryable, body: Body): Promise<void> {
  let hasEnded = false
  // These belong to the view, so that work which replaces one does not change the connection.
  const senders: Record<string | symbol, unknown> = Object.create(null)
  for (const key of SENDING) {
    if (typeof Reflect.get(connection, key) !== 'function') continue
    senders[key] = (...all: unknown[]) =>
      hasEnded ? refuse(all) : Reflect.get(connection, key).apply(connection, all)
  }
  const ownerOf = (key: string | symbol) => (key in senders ? senders : connection)
  const view = new Proxy(connection, {
    get: (_, key) => Reflect.get(ownerOf(key), key),
    set: (_, key, value) => Reflect.set(ownerOf(key), key, value),
    defineProperty: (_, key, property) => Reflect.defineProperty(ownerOf(key), key, property),
  })
  try {
    await body(view)
  } finally {
    hasEnded = true
  }
}

/** Reports in the way that the caller expects: to its callback, at once for a cursor, or by rejecting. */
function refuse(all: unknown[]): Promise<never> | undefined {
  const error = invalid(
    'the transaction has ended, so this query was not sent',
    'await every query before the work ends; after Promise.all rejects, its other calls still run',
  )
  const callback = all.at(-1)
  if (typeof callback === 'function') return void process.nextTick(callback, error)
  if (typeof Object(all[0]).submit === 'function') throw error
  return Promise.reject(error)
}

/** Two calls could both find a connection idle before either has sent its BEGIN. */
const inUse = new WeakSet<object>()

/** @internal For the caller's own connection. `identity` is the same for all its wrappers. */
export async function transactOnConnection(
  connection: Queryable,
  identity: object,
  hasBegun: () => Promise<boolean>,
  body: Body,
): Promise<void> {
  if (inUse.has(identity)) throw openTransaction()
  inUse.add(identity)
  try {
    if (await hasBegun()) throw openTransaction()
    await transactOnLoan({ connection, end() {} }, body)
  } finally {
    inUse.delete(identity)
  }
}

/** @internal */
export function openTransaction(): TypeError {
  return new TypeError(
    'expected a database or a pool, not a transaction or a connection that is in use: the ' +
      'transaction must begin and commit under the lock. Move lock.transaction outside the open ' +
      'transaction, or call lock.run and claim inside it',
  )
}
