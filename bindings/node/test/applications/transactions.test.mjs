// `lock.transaction` with `pg` or `mysql2`, on the database that LEASEHOLD_TEST_DATABASE names.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { Busy, connect } from 'leasehold'
import { createTable } from 'leasehold/fence'
import mysql from 'mysql2/promise'
import pg from 'pg'
import { frozenHolder, untilBlocked } from './earlier-holders.mjs'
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
  const common = { dialect, query, rows, other: admin, isPool: create === pool }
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

for (const [name, create] of Object.entries({ pool, connection })) {
  test(`the tx of a ${name} refuses queries after a commit and after a rollback`, async (t) => {
    const db = await open(t, create)
    await rows('UPDATE accounts SET balance = 0')
    const ended = []
    await locks.lock('a').transaction(db, (tx) => void ended.push(tx))
    const failing = locks.lock('a').transaction(db, (tx) => assert.fail(ended.push(tx)))
    await assert.rejects(failing)
    const late = 'UPDATE accounts SET balance = 1'
    const refusal = { name: 'Invalid', message: /the transaction has ended/ }
    for (const tx of ended) {
      await assert.rejects(tx.query(late), refusal)
      if (dialect === 'mysql') await assert.rejects(tx.execute(late), refusal)
      else await assert.rejects(new Promise((_, reject) => tx.query(late, reject)), refusal)
    }
    assert.deepEqual(await query(db, 'SELECT balance FROM accounts'), [{ balance: 0 }])
  })
}

test('work that patches and restores tx.query leaves the connection usable', async (t) => {
  const db = await open(t, connection)
  const sent = []
  await locks.lock('a').transaction(db, async (tx) => {
    const send = tx.query
    tx.query = (sql) => sent.push(sql) && send(sql)
    await tx.query('UPDATE accounts SET balance = 2')
    const value = (sql) => sent.push(sql) && send(sql)
    Object.defineProperty(tx, 'query', { value, configurable: true, writable: true })
    await tx.query('SELECT 1')
    tx.query = send
  })
  assert.equal(sent.length, 2)
  assert.deepEqual(await query(db, 'SELECT balance FROM accounts'), [{ balance: 2 }])
})

test('a parameter that an error quotes is not taken for its code', async (t) => {
  const db = await open(t, connection)
  const send = db.query.bind(db)
  let attempts = 0
  db.query = async (sql, values) => {
    if (!values?.includes('accounts/40001')) return send(sql, values)
    attempts++
    throw new Error(`Failed query: INSERT\nparams: ${values}`) // as Drizzle does
  }
  await assert.rejects(locks.lock('accounts/40001').transaction(db, assert.fail), /Failed query/)
  assert.equal(attempts, 1)
})

const types = { writer: {}, reader: { shared: true } }
for (const [first, second] of [
  ['writer', 'reader'],
  ['reader', 'writer'],
]) {
  test(`a ${second} waits for the transaction of a ${first}, with and without a mark`, async () => {
    for (const _ of ['without', 'with']) {
      await using frozen = await frozenHolder(locks, first, admin, types[first])
      const call = locks.lock(first, types[second]).transaction(admin, () => 'done')
      await untilBlocked({ dialect, rows }, call)
      await frozen.resume()
      assert.equal(await call, 'done')
    }
  })
}

const stricter = {
  postgres: ["SET lock_timeout = '1500ms'", "SET statement_timeout = '1500ms'"],
  mysql: ['SET innodb_lock_wait_timeout = 2'],
}[dialect]
for (const setting of stricter) {
  test(`a claim fails as busy after ${setting}, and says how to find the holder`, async (t) => {
    const db = await open(t, connection)
    await db.query(setting)
    await using _ = await frozenHolder(locks, 'a', admin)
    for (const options of Object.values(types)) {
      const call = locks.lock('a', { ...options, wait: Infinity }).transaction(db, assert.fail)
      const error = await call.catch((it) => it)
      assert(error instanceof Busy && error.retryable && error.lock === 'a', error)
      assert.match(error.message, /an earlier holder's transaction is still open/)
      assert.notDeepEqual(await rows(error.hint.match(/SELECT[^;]*/)[0]), [])
    }
  })
}

test('the last check reads no table', async (t) => {
  const hide = { postgres: 'SET LOCAL search_path = pg_catalog', mysql: 'USE information_schema' }
  await locks.lock('a').transaction(await open(t, connection), (tx) => tx.query(hide[dialect]))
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

  test('readers of a new name run together under REPEATABLE READ', async (t) => {
    const options = '-c default_transaction_isolation=repeatable\\ read'
    const db = await open(t, () => new pg.Pool({ connectionString: url, options }))
    const read = (name) => locks.lock(name, { shared: true }).transaction(db, () => {})
    for (let it = 0; it < 10; it++) await Promise.all(Array(4).fill(`new/${it}`).map(read))
  })

  test('the error of an idle transaction names the option', async () => {
    const work = (db) => once(db, 'error')
    const call = locks.lock('a').transaction(admin, work, { idleTimeout: 500 })
    await assert.rejects(call, /idle-in-transaction timeout.*idleTimeout/)
  })

  test('a failed commit is reported as such, also after a loss', async (t) => {
    await rows('CREATE TABLE tickets (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)')
    const db = await open(t, connection)
    const send = db.query.bind(db)
    db.query = async (...all) => {
      if (all[0] === 'COMMIT') await locks.simulateLoss('a')
      return send(...all)
    }
    const call = locks
      .lock('a')
      .transaction(db, (tx) => tx.query('INSERT INTO tickets VALUES (1), (1)'))
    await assert.rejects(call, { code: '23505' })
    await rows('DROP TABLE tickets')
  })
}
