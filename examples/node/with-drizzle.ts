import { eq } from 'drizzle-orm'
import type { NodePgDatabase } from 'drizzle-orm/node-postgres'
import { locks } from './accounts.js'
import { accounts } from './schema.js'

export const deposit = (db: NodePgDatabase, id: number) =>
  locks.lock(`accounts/${id}`).transaction(db, async (tx) => {
    const [{ balance }] = await tx.select().from(accounts).where(eq(accounts.id, id))
    await tx.update(accounts).set({ balance: balance + 1 }).where(eq(accounts.id, id))
  })
