// The ORM samples of the recipes, and the models that `leasehold fence` prints.

import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { createRequire } from 'node:module'
import { test } from 'node:test'
import { connect } from 'leasehold'
import * as fence from 'leasehold/fence'
import { cli, redis } from '../support.mjs'
import { database, frameworks, project, tool, tsc } from './projects.mjs'

const locks = connect(redis)
const samples = ['prisma', 'drizzle', 'kysely', 'knex', 'postgres'].map((it) => `with-${it}.ts`)

const OTHER_FORMS = `import { type Connection, claim } from 'leasehold/fence'
  declare function send(sql: string, values: unknown[]): Promise<unknown[]>
  declare const dialect: 'mysql' | 'sqlite'
  declare const other: import('mysql2').Connection | import('mysql2/promise').PoolConnection | import('pg').Client
  const named: Connection = { dialect, query: (sql, values) => send(sql, values) }
  claim({ dialect: 'postgres', query: (sql, values) => send(sql, values) }, { a: 1 })
  claim(other, { a: 1 })
  // @ts-expect-error
  claim('postgres://', { a: 1 })`

/** Each returns a function that runs SQL, one that disconnects, Prisma's adapter and the others. */
const databases = {
  async postgres(require, url) {
    const pool = new (require('pg').Pool)({ connectionString: url })
    const [plain, wrapped] = [1, 2].map(() => require('postgres').default(url))
    const { Kysely, PostgresDialect, CamelCasePlugin } = require('kysely')
    const knex = require('knex')({ client: 'pg', connection: url })
    return {
      knex,
      rows: async (sql) => (await pool.query(sql)).rows,
      end: () => Promise.all([pool, plain, wrapped].map((it) => it.end())),
      adapter: new (require('@prisma/adapter-pg').PrismaPg)({ connectionString: url }),
      drizzle: require('drizzle-orm/node-postgres').drizzle(pool),
      'drizzle on postgres.js': require('drizzle-orm/postgres-js').drizzle(wrapped),
      kysely: new Kysely({
        dialect: new PostgresDialect({ pool }),
        plugins: [new CamelCasePlugin()],
      }),
      postgres: plain,
    }
  },
  async mysql(require, url) {
    const admin = await require('mysql2/promise').createConnection(url)
    await admin.query('SET GLOBAL TRANSACTION ISOLATION LEVEL READ COMMITTED')
    const pool = require('mysql2/promise').createPool(url)
    const { Kysely, MysqlDialect } = require('kysely')
    return {
      knex: require('knex')({ client: 'mysql2', connection: url }),
      rows: async (sql) => (await admin.query(sql))[0],
      end: () => Promise.all([admin.end(), pool.end()]),
      adapter: new (require('@prisma/adapter-mariadb').PrismaMariaDb)(url),
      drizzle: require('drizzle-orm/mysql2').drizzle(pool),
      kysely: new Kysely({ dialect: new MysqlDialect({ pool: pool.pool }) }),
    }
  },
  async sqlite(require, url) {
    const client = require('@libsql/client').createClient({ url })
    const { Kysely, SqliteDialect } = require('kysely')
    // libsql has the API of better-sqlite3, and needs no install script.
    class Libsql extends require('knex/lib/dialects/better-sqlite3') {
      _driver() {
        return require('libsql')
      }
    }
    const connection = { filename: url.slice('file:'.length) }
    return {
      knex: require('knex')({ client: Libsql, connection, useNullAsDefault: true }),
      rows: async (sql) => (await client.execute(sql)).rows,
      end: () => client.close(),
      adapter: new (require('@prisma/adapter-libsql').PrismaLibSql)({ url }),
      drizzle: require('drizzle-orm/libsql').drizzle(client),
      kysely: new Kysely({
        dialect: new SqliteDialect({ database: new (require('libsql'))(url) }),
      }),
    }
  },
}

async function build(cwd, dialect, provider) {
  const model = async (orm) => (await cli('fence', orm, '--database', dialect)).stdout
  const [core, int] = [dialect.replace('postgres', 'pg'), dialect === 'mysql' ? 'int' : 'integer']
  const files = {
    'forms.ts': OTHER_FORMS,
    'fences.ts': await model('drizzle'),
    'schema.ts': `import { ${int} as int, ${core}Table as table } from 'drizzle-orm/${core}-core'
      export const accounts = table('accounts', { id: int().notNull(), balance: int().notNull() })`,
    'schema.prisma': `datasource db {
        provider = "${provider}"
      }
      generator client {
        provider = "prisma-client"
        output = "generated"
        moduleFormat = "cjs"
        importFileExtension = "js"
      }
      model Account {
        id Int @id
        balance Int
        @@map("accounts")
      }
      ${await model('prisma')}`,
  }
  for (const [name, text] of Object.entries(files)) fs.writeFileSync(`${cwd}/${name}`, text)
  await tool(cwd, '.bin/prisma', ['generate'])
  // The Drizzle sample names the types for PostgreSQL.
  const check = dialect === 'postgres' ? 'forms.ts fences.ts' : '--noCheck'
  await tsc(cwd, `--module nodenext ${check} ${samples.join(' ')}`)
}

for (const [dialect, open] of Object.entries(databases)) {
  test(dialect, async (t) => {
    const cwd = await project(t, samples)
    const provider = dialect.replace('postgres', 'postgresql')
    const url = {
      postgres: database,
      mysql: process.env.LEASEHOLD_TEST_MYSQL,
      sqlite: `file:${cwd}/db`,
    }[dialect]
    await build(cwd, dialect, provider)
    const require = createRequire(`${cwd}/`)
    const { claim, createTable, Stale } = require('leasehold/fence')
    const { rows, end, adapter, ...others } = await open(require, url)
    const prisma = new (require('./generated/client.js').PrismaClient)({ adapter })
    t.after(() => Promise.all([end(), prisma.$disconnect(), others.knex.destroy()]))
    await rows('CREATE TABLE accounts (id integer NOT NULL, balance integer NOT NULL)')
    await rows('INSERT INTO accounts VALUES (7, 0)')

    for (const [name, db] of Object.entries({
      prisma,
      'prisma extended': prisma.$extends({}),
      ...others,
    })) {
      await t.test(`${name} keeps 40 of 40 deposits and rejects a stale holder`, async () => {
        const deposit = (guard) => require(`./with-${name.split(' ')[0]}.js`).deposit(db, guard, 7)
        const lock = locks.lock('accounts/7')
        const former = await lock.run((guard) => guard)
        await rows('UPDATE accounts SET balance = 0')
        await rows('DROP TABLE IF EXISTS fences')
        await assert.rejects(deposit(former), { name: 'Invalid', hint: /CREATE TABLE/ })
        await createTable(db)
        await assert.rejects(claim(db, former), /not a pool: pass the tx of/)
        await Promise.all(Array.from({ length: 40 }, () => lock.run(deposit)))
        await assert.rejects(deposit(former), Stale)
        assert.equal((await rows('SELECT balance FROM accounts'))[0].balance, 40)
        await deposit({ 'accounts/7': 2 ** 53 - 1 })
        assert.equal((await prisma.fence.findFirst()).fence, 2n ** 53n - 1n)
      })
    }

    await t.test('drizzle-kit keeps the table only with its model', async () => {
      const push = async (schema) => {
        const config = { dialect: provider, schema, dbCredentials: { url } }
        fs.writeFileSync(`${cwd}/drizzle.config.json`, JSON.stringify(config))
        return (await tool(cwd, '.bin/drizzle-kit', ['push', '--verbose', '--force'])).stdout
      }
      assert.match(await push(['schema.ts', 'fences.ts']), /No changes detected/)
      assert.match(await push(['schema.ts']), /DROP TABLE .fences/)
    })
  })
}

test('Sequelize creates the table and claims through a callback', async (t) => {
  const { Sequelize } = createRequire(`${frameworks}/`)('sequelize')
  const sequelize = new Sequelize(database, { logging: false })
  t.after(() => sequelize.close())
  const within = (transaction) => ({
    dialect: 'postgres',
    query: (sql, bind) => sequelize.query(sql, { type: 'SELECT', bind, transaction }),
  })
  const claim = (token) => sequelize.transaction((tx) => fence.claim(within(tx), { job: token }))
  await sequelize.query('DROP TABLE IF EXISTS fences')
  await fence.createTable(within(null))
  await claim(2)
  await assert.rejects(claim(1), fence.Stale)
})
