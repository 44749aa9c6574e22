import type { Kysely } from 'kysely'
import { locks } from './accounts.js'

type Database = { accounts: { id: number; balance: number } }

export const deposit = (db: Kysely<Database>, id: number) =>
  locks.lock(`accounts/${id}`).transaction(db, async (tx) => {
    const { balance } = await tx.selectFrom('accounts').selectAll().where('id', '=', id).executeTakeFirstOrThrow()
    await tx.updateTable('accounts').set({ balance: balance + 1 }).where('id', '=', id).execute()
  })
