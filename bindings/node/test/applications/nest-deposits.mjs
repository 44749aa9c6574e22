// Makes concurrent deposits with the recipe for `@Transactional()`, in a project that has built it.

import { Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { TypeOrmModule } from '@nestjs/typeorm'
import { DataSource } from 'typeorm'
import { addTransactionalDataSource, initializeTransactionalContext } from 'typeorm-transactional'
import { Deposits } from './transactional.js'
import { Account } from './with-typeorm.js'

initializeTransactionalContext()
const database = TypeOrmModule.forRootAsync({
  useFactory: () => ({ type: 'postgres', url: process.env.DATABASE_URL, entities: [Account] }),
  dataSourceFactory: async (options) => addTransactionalDataSource(new DataSource(options)),
})
class Bank {}
Module({ imports: [database, TypeOrmModule.forFeature([Account])], providers: [Deposits] })(Bank)

const app = await NestFactory.createApplicationContext(Bank, { logger: ['error'] })
const deposits = app.get(Deposits)
// More callers than the pool has connections.
let left = Number(process.argv[2])
const caller = async () => {
  while (left-- > 0) await deposits.deposit(7)
}
await Promise.all(Array.from({ length: 12 }, caller))
await app.close()
