import { DataTypes, Model, type Sequelize } from 'sequelize'
import { locks } from './accounts.js'

class Account extends Model {
  declare balance: number
}

export const defineModels = (sequelize: Sequelize) =>
  Account.init({ balance: DataTypes.INTEGER }, { sequelize, tableName: 'accounts', timestamps: false })

export const deposit = (db: Sequelize, id: number) =>
  locks.lock(`accounts/${id}`).transaction(db, async (transaction) => {
    const account = await Account.findByPk(id, { transaction, rejectOnEmpty: true }) // pass it to every query
    await account.update({ balance: account.balance + 1 }, { transaction })
  })
