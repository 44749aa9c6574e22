import { type DataSource, EntitySchema } from 'typeorm'
import { locks } from './accounts.js'

export const Account = new EntitySchema<{ id: number; balance: number }>({
  name: 'accounts',
  columns: { id: { type: Number, primary: true }, balance: { type: Number } },
})

export const deposit = (db: DataSource, id: number) =>
  locks.lock(`accounts/${id}`).transaction(db, async (manager) => {
    const accounts = manager.getRepository(Account) // a repository of db would be outside the transaction
    const account = await accounts.findOneByOrFail({ id })
    account.balance += 1
    await accounts.save(account)
  })
