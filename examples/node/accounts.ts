import { connect } from 'leasehold'
import { Pool } from 'pg'

export const locks = connect({ wait: '5s' }) // reads LEASEHOLD_URL
export const pool = new Pool({ connectionString: process.env.DATABASE_URL })
pool.on('error', console.error)

// Gives null for anything but a whole number. Number() alone would turn null and '' into 0.
export const parseId = (value: unknown) => (/^\d{1,15}$/.test(String(value)) ? Number(value) : null)

export class NoAccount extends Error {
  statusCode = 404 // Express responds with this status
}

export const deposit = (id: number): Promise<number> =>
  locks.lock(`accounts/${id}`).transaction(pool, async (db) => {
    const { rows } = await db.query('SELECT balance FROM accounts WHERE id = $1', [id])
    if (rows.length === 0) throw new NoAccount(`there is no account ${id}`)
    const balance = rows[0].balance + 1
    await db.query('UPDATE accounts SET balance = $1 WHERE id = $2', [balance, id])
    return balance
  })
