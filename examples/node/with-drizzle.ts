import { eq } from 'drizzle-orm'
import type { NodePgDatabase } from 'drizzle-orm/node-postgres'
import type { Guard } from 'leasehold'
import { claim } from 'leasehold/fence'
import { accounts } from './schema.js'

export const deposit = (db: NodePgDatabase, guard: Guard, id: number) =>
  db.transaction(async (tx) => {
    await claim(tx, guard)
    const [{ balance }] = await tx.select().from(accounts).where(eq(accounts.id, id))
    await tx.update(accounts).set({ balance: balance + 1 }).where(eq(accounts.id, id))
  })
