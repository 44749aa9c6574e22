// Runs a transaction on `pg` and `mysql2`, which have no function for that.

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
    await body(connection)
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
