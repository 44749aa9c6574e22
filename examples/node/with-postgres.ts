import type { Sql } from 'postgres'
import { locks } from './accounts.js'

export const deposit = (db: Sql, id: number) =>
  locks.lock(`accounts/${id}`).transaction(db, async (tx) => {
    const [{ balance }] = await tx`SELECT balance FROM accounts WHERE id = ${id}`
    await tx`UPDATE accounts SET balance = ${balance + 1} WHERE id = ${id}`
  })
