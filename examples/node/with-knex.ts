import type { Knex } from 'knex'
import type { Guard } from 'leasehold'
import { claim } from 'leasehold/fence'

export const deposit = (db: Knex, guard: Guard, id: number) =>
  db.transaction(async (tx) => {
    await claim(tx, guard)
    const { balance } = await tx('accounts').where({ id }).first()
    await tx('accounts').where({ id }).update({ balance: balance + 1 })
  })
