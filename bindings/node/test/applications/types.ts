// What TypeScript accepts and infers. `orms.test.mjs` compiles it in a project with every library.

import type { EntityManager as SqlManager } from '@mikro-orm/postgresql'
import type { NodePgDatabase } from 'drizzle-orm/node-postgres'
import type { Knex } from 'knex'
import type { Kysely, Transaction as KyselyTransaction } from 'kysely'
import type { Lock, TransactionOf } from 'leasehold'
import { type Connection, claim, createTable } from 'leasehold/fence'
import type * as mysqlCallbacks from 'mysql2'
import type * as mysql from 'mysql2/promise'
import type * as pg from 'pg'
import type { Sql, TransactionSql } from 'postgres'
import type { Sequelize, Transaction } from 'sequelize'
import type { DataSource, EntityManager, QueryRunner } from 'typeorm'
import type { Prisma, PrismaClient } from './generated/client.js'

declare function send(sql: string, values: unknown[]): Promise<unknown[]>
declare function a<T>(): T
declare const dialect: 'mysql' | 'sqlite'
declare const lock: Lock

export const named: Connection = { dialect, query: (sql, values) => send(sql, values) }
claim({ dialect: 'postgres', query: (sql, values) => send(sql, values) }, { a: 1 })
claim(a<mysqlCallbacks.Connection | mysql.PoolConnection | pg.Client>(), { a: 1 })
claim(a<Prisma.TransactionClient | Knex.Transaction | TransactionSql>(), { a: 1 })
claim(a<EntityManager | QueryRunner | Transaction | SqlManager>(), { a: 1 })
createTable(a<DataSource | Sequelize | SqlManager>())
// @ts-expect-error
claim('postgres://', { a: 1 })

/** It tells `any` and `unknown` from every other type. */
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false
type Tables = { accounts: { id: number } }

export const inferred: true[] = [
  a<Same<TransactionOf<pg.Pool>, pg.PoolClient>>(),
  a<Same<TransactionOf<pg.Client>, pg.Client>>(),
  a<Same<TransactionOf<mysql.Pool>, mysql.PoolConnection>>(),
  a<Same<TransactionOf<mysql.Connection>, mysql.Connection>>(),
  a<Same<TransactionOf<mysqlCallbacks.Pool>, mysql.PoolConnection>>(),
  a<Same<TransactionOf<mysqlCallbacks.Connection>, mysql.Connection>>(),
  a<Same<TransactionOf<Knex>, Knex.Transaction>>(),
  a<Same<TransactionOf<Kysely<Tables>>, KyselyTransaction<Tables>>>(),
  a<Same<TransactionOf<Sql>, TransactionSql>>(),
  a<Same<TransactionOf<DataSource>, EntityManager>>(),
  a<Same<TransactionOf<Sequelize>, Transaction>>(),
  a<Same<TransactionOf<SqlManager>, SqlManager>>(),
]

const prisma = a<PrismaClient>()
export const counts: Promise<number>[] = [
  lock.transaction(prisma, (tx) => tx.account.count(), { transactionOptions: { timeout: 1 } }),
  lock.transaction(prisma.$extends({}), (tx) => tx.account.count()),
  lock.transaction(JSON.parse(''), (tx, guard) => tx.anything + guard.fencingToken),
]
const serializable = { transactionOptions: { isolationLevel: 'serializable' } } as const
lock.transaction(a<NodePgDatabase>(), (tx) => tx.rollback(), serializable)
lock.transaction(a<Knex>(), () => {}, serializable)
lock.transaction(a<SqlManager>(), () => {}, serializable)
lock.transaction(a<DataSource>(), () => {}, { transactionOptions: 'SERIALIZABLE' })
lock.transaction(a<Sql>(), () => {}, { transactionOptions: 'isolation level serializable' })
// @ts-expect-error
lock.transaction(prisma, (tx) => tx.$connect())
// @ts-expect-error
lock.transaction(a<NodePgDatabase>(), (tx) => tx.missing)
// @ts-expect-error
lock.transaction(prisma, () => {}, { transactionOptions: { timeout: '1s' } })
// @ts-expect-error
lock.transaction(a<pg.Pool>(), () => {}, serializable)
// @ts-expect-error
lock.transaction('postgres://', () => {})
