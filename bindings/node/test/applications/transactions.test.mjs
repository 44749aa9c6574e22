// `lock.transaction` with `pg` or `mysql2`, on the database that LEASEHOLD_TEST_DATABASE names.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { connect } from 'leasehold'
import { createTable } from 'leasehold/fence'
import mysql from 'mysql2/promise'
import pg from 'pg'
import { testTransactions } from './transactions.mjs'

const url = process.env.LEASEHOLD_TEST_DATABASE
const dialect = url.split(':')[0]
const locks = connect('memory:')

const { pool, connection, query } = {
  postgres: {
    pool: () => new pg.Pool({ connectionString: url }),
    async connection() {
      const client = new pg.Client(url).on('error', () => {})
      await client.connect()
      return client
    },
    query: async (db, sql) => (await db.query(sql)).rows,
  },
  mysql: {
    pool: () => mysql.createPool(url),
    connection: async () => (await mysql.createConnection(url)).on('error', () => {}),
    query: async (db, sql) => (await db.query(sql))[0],
  },
}[dialect]

const admin = pool()
const rows = (sql) => query(admin, sql)
after(() => admin.end())
before(async () => {
  await rows('DROP TABLE IF EXISTS fences, accounts')
  await rows('CREATE TABLE accounts AS SELECT 7 AS id, 0 AS balance')
  await createTable(admin)
})

async function open(t, create) {
  const db = await create()
  t.after(() => db.end().catch(() => {})) // a test may have killed it
  return db
}

for (const [name, create] of Object.entries({ pool, connection })) {
  const common = { dialect, query, rows, isPool: create === pool }
  test(`a ${name}`, async (t) => testTransactions(t, { ...common, db: await open(t, create) }))
  if (dialect !== 'mysql') continue
  test(`a ${name} without promises`, async (t) =>
    testTransactions(t, { ...common, db: (await open(t, create))[name] }))
}

test("a connection's own transaction is refused, and stays open", async (t) => {
  const db = await open(t, connection)
  await db.query('BEGIN')
  await db.query('UPDATE accounts SET balance = -1')
  await assert.rejects(locks.lock('a').transaction(db, assert.fail), /not a transaction/)
  const overdrawn = 'SELECT 1 FROM accounts WHERE balance < 0'
  assert.deepEqual([(await query(db, overdrawn)).length, await rows(overdrawn)], [1, []])
})

test('two locks do not share the transaction of one connection', async (t) => {
  const db = await open(t, connection)
  const { promise, resolve } = Promise.withResolvers()
  const calls = ['a', 'b'].map((name) => locks.lock(name).transaction(db, () => promise))
  await assert.rejects(Promise.race(calls), /a connection that is in use/)
  resolve()
  await Promise.any(calls)
})

test('wrong arguments fail before any work', async () => {
  const call = (...all) => locks.lock('a').transaction(...all)
  await assert.rejects(call(assert.fail), /TypeError: expected a connection/)
  await assert.rejects(call(admin), /TypeError: expected a function/)
  await assert.rejects(call({ dialect, query }, assert.fail), /TypeError.*call lock.run/)
  await assert.rejects(call(admin, assert.fail, { timeout: 1 }), /unknown option "timeout"/)
  await assert.rejects(call(admin, assert.fail, {}, {}), /too many arguments/)
  await assert.rejects(call(admin, assert.fail, { idleTimeout: 'soon' }), /idleTimeout must be/)
  await assert.rejects(call(admin, assert.fail, { transactionOptions: {} }), /take no/)
  const signal = AbortSignal.abort(new Error('stop'))
  await assert.rejects(call(admin, assert.fail, { signal }), /stop/)
})

if (dialect === 'postgres') {
  test('the sample of the manual runs', async () => {
    await rows('UPDATE accounts SET balance = 41')
    const page = readFileSync('../../docs/node.md', 'utf8')
    const [sample] = page.match(/(?<=```js\nimport { createTable }.*\n)[^`]*/)
    const run = new (async () => {}).constructor(
      'createTable, locks, pool',
      `${sample}return balance`,
    )
    assert.equal(await run(createTable, locks, admin), 42)
    assert.deepEqual(await rows('SELECT balance FROM accounts'), [{ balance: 42 }])
  })

  test('the error of an idle transaction names the option', async () => {
    const work = (db) => once(db, 'error')
    const call = locks.lock('a').transaction(admin, work, { idleTimeout: 500 })
    await assert.rejects(call, /idle-in-transaction timeout.*idleTimeout/)
  })

  test('a failed commit is reported as such, also after a loss', async () => {
    await rows('CREATE TABLE tickets (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)')
    const call = locks.lock('a').transaction(admin, async (db) => {
      await db.query('INSERT INTO tickets VALUES (1), (1)')
      const send = db.query
      db.query = async (...all) => {
        if (all[0] === 'COMMIT') {
          delete db.query
          await locks.simulateLoss('a')
        }
        return send.apply(db, all)
      }
    })
    await assert.rejects(call, { code: '23505' })
    await rows('DROP TABLE tickets')
  })
}
