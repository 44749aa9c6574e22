import { defineEntity, type EntityManager, p } from '@mikro-orm/core'
import { locks } from './accounts.js'

export const Account = defineEntity({
  name: 'Account',
  tableName: 'accounts',
  properties: { id: p.integer().primary(), balance: p.integer() },
})

export const deposit = (db: EntityManager, id: number) =>
  locks.lock(`accounts/${id}`).transaction(db, async (em) => {
    const account = await em.findOneOrFail(Account, id)
    account.balance += 1 // it is flushed before the commit
  })
