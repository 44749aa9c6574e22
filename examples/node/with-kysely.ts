import type { Kysely } from 'kysely'
import type { Guard } from 'leasehold'
import { claim } from 'leasehold/fence'

type Database = { accounts: { id: number; balance: number } }

export const deposit = (db: Kysely<Database>, guard: Guard, id: number) =>
  db.transaction().execute(async (tx) => {
    await claim(tx, guard)
    const { balance } = await tx.selectFrom('accounts').selectAll().where('id', '=', id).executeTakeFirstOrThrow()
    await tx.updateTable('accounts').set({ balance: balance + 1 }).where('id', '=', id).execute()
  })
