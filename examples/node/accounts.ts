import { connect, type Guard } from 'leasehold'
import { claim } from 'leasehold/fence'
import { Pool, type PoolClient } from 'pg'

export const locks = connect({ wait: '5s' }) // reads LEASEHOLD_URL
export const pool = new Pool({ connectionString: process.env.DATABASE_URL })
pool.on('error', console.error)
pool.on('connect', (db) => db.on('error', console.error)) // PostgreSQL disconnects a paused holder

export async function fenced<T>(guard: Guard, work: (db: PoolClient) => Promise<T>): Promise<T> {
  const db = await pool.connect()
  try {
    await db.query('BEGIN')
    await claim(db, guard) // before the first read
    const result = await work(db)
    await db.query('COMMIT')
    db.release()
    return result
  } catch (error) {
    db.release(true) // closes the connection, which rolls back
    throw error
  }
}

// Gives null for anything but a whole number. Number() alone would turn null and '' into 0.
export const parseId = (value: unknown) => (/^\d{1,15}$/.test(String(value)) ? Number(value) : null)

export class NoAccount extends Error {
  statusCode = 404 // Express responds with this status
}

export const deposit = (guard: Guard, id: number): Promise<number> =>
  fenced(guard, async (db) => {
    const { rows } = await db.query('SELECT balance FROM accounts WHERE id = $1', [id])
    if (rows.length === 0) throw new NoAccount(`there is no account ${id}`)
    const balance = rows[0].balance + 1
    await db.query('UPDATE accounts SET balance = $1 WHERE id = $2', [balance, id])
    return balance
  })
