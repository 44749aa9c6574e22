import type { Knex } from 'knex'
import { locks } from './accounts.js'

export const deposit = (db: Knex, id: number) =>
  locks.lock(`accounts/${id}`).transaction(db, async (tx) => {
    const { balance } = await tx('accounts').where({ id }).first()
    await tx('accounts').where({ id }).update({ balance: balance + 1 })
  })
