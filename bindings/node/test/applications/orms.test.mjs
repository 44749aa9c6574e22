// The ORM samples of the recipes, and the models that `leasehold fence` prints.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import * as fs from 'node:fs'
import { createRequire } from 'node:module'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'leasehold'
import * as fence from 'leasehold/fence'
import mysql from 'mysql2/promise'
import { cli, redis } from '../support.mjs'
import { libraries, open } from './libraries.mjs'
import { database, frameworks, project, tool, tsc } from './projects.mjs'
import { testTransactions } from './transactions.mjs'

process.env.LEASEHOLD_URL = redis // for the client of the samples
const locks = connect(redis)
const samples = Object.keys(libraries()).map((it) => `with-${it}.ts`)

async function build(cwd, dialect, provider) {
  const model = async (orm) => (await cli('fence', orm, '--database', dialect)).stdout
  const [core, int] = [dialect.replace('postgres', 'pg'), dialect === 'mysql' ? 'int' : 'integer']
  const files = {
    'types.ts': fs.readFileSync('test/applications/types.ts'),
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
  const check = dialect === 'postgres' ? 'types.ts fences.ts' : '--noCheck'
  await tsc(cwd, `--module nodenext ${check} ${samples.join(' ')}`)
}

const servers = {
  PostgreSQL: database,
  MariaDB: process.env.LEASEHOLD_TEST_MARIADB,
  MySQL: process.env.LEASEHOLD_TEST_MYSQL,
  SQLite: null,
}

for (const [server, address] of Object.entries(servers)) {
  test(server, async (t) => {
    const cwd = await project(t, samples)
    const url = server === 'SQLite' ? `file:${cwd}/db` : address
    const dialect = url.split(':')[0].replace('file', 'sqlite')
    const provider = dialect.replace('postgres', 'postgresql')
    await build(cwd, dialect, provider)
    const require = createRequire(`${cwd}/`)

    /** Connects every library. A `level` applies on MySQL, whose default is REPEATABLE READ. */
    const start = async (t, level) => {
      if (dialect === 'mysql') {
        await using admin = await mysql.createConnection(url)
        await admin.query(`SET GLOBAL TRANSACTION ISOLATION LEVEL ${level}`)
      }
      const { rows, other, ...clients } = await open(t, require, dialect, url)
      for (const table of ['accounts', 'fences']) await rows(`DROP TABLE IF EXISTS ${table}`)
      await rows('CREATE TABLE accounts (id integer NOT NULL, balance integer NOT NULL)')
      await rows('INSERT INTO accounts VALUES (7, 0)')
      const each = Object.entries(clients).map(([name, db]) => {
        const [library] = name.split(' ')
        const { deposit } = require(`./with-${library}.js`)
        return { name, db, dialect, rows, other, deposit, ...libraries(require, dialect)[library] }
      })
      return { rows, clients, each }
    }

    await t.test('lock.transaction', async (t) => {
      const { rows, clients, each } = await start(t, 'REPEATABLE READ')
      for (const library of each) await t.test(library.name, (t) => testRecipe(t, library))
      await testMikroOrm(t, clients['mikro-orm'], require('./with-mikro-orm.js').Account, rows)
      if (dialect === 'postgres') await testPrismaTimeout(t, clients.prisma)
    })

    await t.test('claim', async (t) => {
      const { clients, each } = await start(t, 'READ COMMITTED')
      for (const library of each) {
        await t.test(`${library.name} keeps 40 of 40 deposits and rejects a stale holder`, () =>
          checkClaims(library, clients.prisma),
        )
      }
      if (dialect === 'mysql') await testOutdatedSnapshot(t, clients.knex)
    })

    const skip = server === 'MariaDB' && 'drizzle-kit misreads every table of MariaDB'
    await t.test('drizzle-kit keeps the table only with its model', { skip }, async () => {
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

const balanceIn = async (rows) => (await rows('SELECT balance FROM accounts'))[0].balance

async function testRecipe(t, library) {
  const { db, dialect, rows, query, deposit, serializable } = library
  await fence.createTable(db)
  await t.test('the recipe stores 100 of 100 deposits', async () => {
    await rows('UPDATE accounts SET balance = 0')
    const customer = async () => {
      for (let round = 0; round < 25; round++) await deposit(db, 7)
    }
    await Promise.all([1, 2, 3, 4].map(customer))
    assert.equal(await balanceIn(rows), 100)
  })

  await testTransactions(t, library)

  if (dialect !== 'postgres' || !serializable) return
  await t.test('the library gets its options', async () => {
    const level = (tx) => query(tx, "SELECT current_setting('transaction_isolation') AS level")
    const [row] = await locks.lock('a').transaction(db, level, { transactionOptions: serializable })
    assert.equal(row.level, 'serializable')
  })
}

async function testMikroOrm(t, global, Account, rows) {
  await t.test('MikroORM does not answer a read with an entity from before the lock', async () => {
    const em = global.fork()
    const earlier = await em.findOneOrFail(Account, 7)
    await rows('UPDATE accounts SET balance = 500')
    await locks.lock('accounts/7').transaction(em, async (tx) => {
      ;(await tx.findOneOrFail(Account, 7)).balance += 1
    })
    assert.deepEqual([await balanceIn(rows), earlier.balance], [501, 501])
  })

  await t.test('MikroORM flushes before the lock is checked', async () => {
    await using memory = connect('memory:')
    const call = memory.lock('a').transaction(global, async (tx, _, signal) => {
      const afterFlush = () =>
        signal.aborted || Promise.all([once(signal, 'abort'), memory.simulateLoss('a')])
      tx.getEventManager().registerSubscriber({ afterFlush })
      ;(await tx.findOneOrFail(Account, 7)).balance = 0
    })
    await assert.rejects(call, { name: 'Lost' })
    assert.equal(await balanceIn(rows), 501)
  })
}

function testPrismaTimeout(t, prisma) {
  return t.test("Prisma's timeout limits the work, and not the wait for the lock", async () => {
    const lock = locks.lock('a')
    // It outlasts a stall, and stays below Prisma's default of 5 s.
    const options = { transactionOptions: { timeout: 4000 } }
    const holder = await lock.acquire()
    const waiting = lock.transaction(prisma, (tx) => tx.account.count(), options)
    await sleep(4100)
    await holder.release()
    assert.equal(await waiting, 1)
    const slow = lock.transaction(prisma, () => sleep(4100), options)
    await assert.rejects(slow, { code: 'P2028' })
    await (await lock.tryAcquire()).release()
  })
}

function testOutdatedSnapshot(t, knex) {
  return t.test("a claim under an ORM's REPEATABLE READ refuses an outdated snapshot", async () => {
    const lock = locks.lock('snapshot')
    const claimAfter = (meanwhile) => {
      const work = async (tx) => {
        await tx('accounts')
        await meanwhile()
        await lock.run((guard) => fence.claim(tx, guard))
      }
      return knex.transaction(work, { isolationLevel: 'repeatable read' })
    }
    await claimAfter(() => {})
    const overtaken = claimAfter(() => lock.transaction(knex, () => {}))
    await assert.rejects(overtaken, { name: 'Invalid', message: /REPEATABLE READ/ })
  })
}

async function checkClaims({ db, rows, query, begin }, prisma) {
  const deposit = (guard) =>
    begin(db, async (tx) => {
      await fence.claim(tx, guard)
      const [{ balance }] = await query(tx, 'SELECT balance FROM accounts')
      await query(tx, `UPDATE accounts SET balance = ${balance + 1}`)
    })
  const lock = locks.lock('accounts/7')
  const former = await lock.run((guard) => guard)
  await rows('UPDATE accounts SET balance = 0')
  await rows('DROP TABLE IF EXISTS fences')
  await assert.rejects(deposit(former), { name: 'Invalid', hint: /CREATE TABLE/ })
  await fence.createTable(db)
  await assert.rejects(fence.claim(db, former), /not a pool: pass the tx of/)
  await Promise.all(Array.from({ length: 40 }, () => lock.run(deposit)))
  await assert.rejects(deposit(former), fence.Stale)
  assert.equal(await balanceIn(rows), 40)
  await deposit({ 'accounts/7': 2 ** 53 - 1 })
  assert.equal((await prisma.fence.findFirst()).fence, 2n ** 53n - 1n)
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
