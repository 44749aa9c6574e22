import type { Guard } from 'leasehold'
import { claim } from 'leasehold/fence'
import type { Sql } from 'postgres'

export const deposit = (db: Sql, guard: Guard, id: number) =>
  db.begin(async (tx) => {
    await claim(tx, guard)
    const [{ balance }] = await tx`SELECT balance FROM accounts WHERE id = ${id}`
    await tx`UPDATE accounts SET balance = ${balance + 1} WHERE id = ${id}`
  })
