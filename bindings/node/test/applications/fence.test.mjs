// `leasehold/fence` on the database that LEASEHOLD_TEST_DATABASE names.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { describe, mock } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Invalid, Lost } from 'leasehold'
import { claim, createTable, Stale } from 'leasehold/fence'
import { exec, redis, testOn, until } from '../support.mjs'

const require = createRequire(import.meta.url)
const url = process.env.LEASEHOLD_TEST_DATABASE
const dialect = url.split(':')[0]
const READ_COMMITTED = 'SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED'

/** Each returns what `claim` takes, and functions to query and to close it. */
const drivers = {
  postgres: {
    async pg() {
      const raw = new (require('pg').Client)(url)
      await raw.connect()
      const rows = async (sql, values) => (await raw.query(sql, values)).rows
      return { raw, rows, wire: raw.connection, end: () => raw.end() }
    },
    async callback() {
      const db = await drivers.postgres.pg()
      return { ...db, raw: { dialect, query: db.rows } }
    },
  },
  mysql: {
    async mysql2() {
      const options = { uri: url, charset: 'latin1', rowsAsArray: true }
      const raw = await require('mysql2/promise').createConnection(options)
      await raw.query(READ_COMMITTED)
      return { raw, rows: async (sql) => (await raw.query(sql))[0], end: () => raw.end() }
    },
    async 'mysql2 without promises'() {
      const db = await drivers.mysql.mysql2()
      return { ...db, raw: db.raw.connection }
    },
    async 'callback with prepared statements'() {
      const db = await drivers.mysql.mysql2()
      const query = async (sql, values) => (await db.raw.execute(sql, values))[0]
      return { ...db, raw: { dialect, query } }
    },
  },
}

/** A `test` whose body also gets fresh tables, a connection, and a way to open more. */
const testWith = (connect) => (name, body) =>
  testOn(redis)(name, async (locks, script) => {
    const opened = []
    const open = async () => {
      const db = await connect()
      opened.push(db)
      const column = async (sql) => (await db.rows(sql)).map((row) => Object.values(row)[0])
      const balance = async () => (await column('SELECT balance FROM accounts'))[0]
      const marks = async () =>
        (await column('SELECT fence FROM fences ORDER BY resource')).map(Number)
      const deposit = async (guard) => {
        await db.rows('BEGIN')
        await claim(db.raw, guard)
        await db.rows(`UPDATE accounts SET balance = ${(await balance()) + 1}`)
      }
      return { ...db, column, balance, marks, deposit }
    }
    try {
      const db = await open()
      await db.rows('DROP TABLE IF EXISTS fences, accounts')
      await db.rows('CREATE TABLE accounts AS SELECT 7 AS id, 0 AS balance')
      await createTable(db.raw)
      await body({ db, open, locks, script })
    } finally {
      await Promise.all(opened.map((it) => it.end()))
    }
  })

for (const [driver, connect] of Object.entries(drivers[dialect])) {
  describe(driver, () => {
    const test = testWith(connect)

    test('an older token is stale, and an equal one passes', async ({ db }) => {
      const lock = "100% 'a' $1 ?"
      await db.rows('BEGIN')
      for (const token of [2 ** 53 - 1, 2 ** 53, 2 ** 53]) await claim(db.raw, { [lock]: token })
      const stale = await claim(db.raw, { [lock]: 2 ** 53 - 1 }).catch((it) => it)
      assert(stale instanceof Stale && stale instanceof Lost)
      assert.deepEqual([stale.lock, stale.fencingToken, stale.seen], [lock, 2 ** 53 - 1, 2 ** 53])
    })

    test('a guard claims all its names in the transaction', ({ db, locks }) =>
      locks.lock(['b', 'a']).run(async (guard) => {
        await db.deposit(guard)
        assert.deepEqual(await db.marks(), [guard.fencingTokens.a, guard.fencingTokens.b])
        await db.rows('ROLLBACK')
        assert.deepEqual(await db.marks(), [])
      }))

    test('a guard that is no longer held cannot claim', async ({ db, locks }) => {
      const guard = await locks.lock('a').run((it) => it)
      await assert.rejects(db.deposit(guard), { name: 'Lost', reason: 'released' })
    })

    test('a missing transaction or table is refused with the fix', async ({ db }) => {
      await assert.rejects(claim(db.raw, { a: 1 }), { name: 'Invalid', hint: /run BEGIN/ })
      assert.deepEqual(await db.marks(), [])
      await db.rows('DROP TABLE fences')
      await assert.rejects(db.deposit({ a: 1 }), { name: 'Invalid', hint: /CREATE TABLE/ })
    })

    test('no deposit is lost when the commit follows the release', async ({ db, open, locks }) => {
      const customer = async () => {
        const own = await open()
        for (let round = 0; round < 3; round++) {
          await locks.lock('accounts/7').run(own.deposit)
          await sleep(10) // gives the next holder time to read too early
          await own.rows('COMMIT')
        }
      }
      await Promise.all([1, 2, 3, 4].map(customer))
      assert.equal(await db.balance(), 12)
    })

    if (dialect === 'postgres') {
      test('replicas create the table together', async ({ db, open }) => {
        const [inside, outside] = [await open(), await open()]
        await db.rows('DROP TABLE fences')
        for (const it of [db, inside]) await it.rows('BEGIN')
        await createTable(db.raw)
        const others = Promise.all([inside, outside].map((it) => createTable(it.raw)))
        await until(
          async () => (await db.rows('SELECT FROM pg_locks WHERE NOT granted')).length > 1,
        )
        await Promise.all([db.rows('COMMIT'), others])
        await claim(inside.raw, { a: 1 })
        await inside.rows('COMMIT')
        assert.deepEqual(await outside.marks(), [1])
      })

      const expected = driver === 'pg' ? 1 : 2
      test(`the round trips of a claim are ${expected}`, ({ db, locks }) =>
        locks.lock('a').run(async (guard) => {
          await db.rows('BEGIN')
          let roundTrips = 0
          db.wire.on('readyForQuery', () => roundTrips++)
          await claim(db.raw, guard)
          assert.equal(roundTrips, expected)
        }))

      test('the idle timeout lasts for the transaction', ({ db, locks }) =>
        locks.lock('a', { ttl: '77s' }).run(async (guard) => {
          const timeout = async () =>
            (await db.column('SHOW idle_in_transaction_session_timeout'))[0]
          await assert.rejects(claim(db.raw, guard), Invalid)
          assert.deepEqual([await timeout(), await db.marks()], ['0', []])
          for (const [claimed, idleTimeout, expected] of [
            [guard, undefined, '15min'],
            [await locks.lock('b', { ttl: '2h' }).acquire(), undefined, '2h'],
            [guard, '77s', '77s'],
            [guard, 0, '0'],
            [{ c: 1 }, 77_000, '77s'],
            [{ c: 1 }, undefined, '0'],
          ]) {
            await db.rows('BEGIN')
            await claim(db.raw, claimed, { idleTimeout })
            assert.equal(await timeout(), expected)
            await db.rows('COMMIT')
          }
        }))

      test("the database's stricter idle timeout stays, unless the claim has one", ({
        db,
        locks,
      }) =>
        locks.lock('a').run(async (guard) => {
          await db.rows("SET idle_in_transaction_session_timeout = '5min'")
          for (const [idleTimeout, expected] of [
            [undefined, '5min'],
            ['1h', '1h'],
          ]) {
            await db.rows('BEGIN')
            await claim(db.raw, guard, { idleTimeout })
            assert.deepEqual(await db.column('SHOW idle_in_transaction_session_timeout'), [
              expected,
            ])
            await db.rows('COMMIT')
          }
        }))

      test('a stale claim that nobody awaits keeps its transaction from committing', async ({
        db,
      }) => {
        await db.deposit({ a: 2 })
        await db.rows('COMMIT')
        await db.rows('BEGIN')
        const claimed = assert.rejects(claim(db.raw, { a: 1 }), Stale)
        await db.rows('UPDATE accounts SET balance = 100').catch(() => {})
        await db.rows('COMMIT')
        await claimed
        assert.equal(await db.balance(), 1)
      })

      if (driver === 'pg') {
        test('the error of an idle transaction names the option', async ({ db }) => {
          const ended = new Promise((resolve) => db.raw.on('error', resolve))
          await db.rows('BEGIN')
          await claim(db.raw, { a: 1 }, { idleTimeout: 100 })
          assert.match((await ended).message, /idleTimeout/)
        })
      }

      return
    }

    test('a claim takes the documented statements', async ({ db }) => {
      const status = "SHOW SESSION STATUS LIKE 'Questions'"
      const statements = async () => Number((await db.rows(status))[0][1])
      await db.rows('BEGIN')
      const before = await statements()
      await claim(db.raw, { a: 1 })
      assert.equal((await statements()) - before - 1, 6)
    })

    test('a stale snapshot under REPEATABLE READ is refused', async ({ db, open }) => {
      const other = await open()
      await db.rows('SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ')
      await db.rows('SET autocommit = 0')
      await claim(db.raw, { é: 1 })
      assert.deepEqual(await db.column('SELECT hex(resource) FROM fences'), ['C3A9'])
      await db.rows('COMMIT')
      await db.balance()
      await other.deposit({ é: 2 })
      await other.rows('COMMIT')
      await assert.rejects(claim(db.raw, { é: 3 }), { name: 'Invalid', hint: /READ COMMITTED/ })
      await claim(db.raw, { é: 3 }, { checkIsolation: false })
      assert.deepEqual([await db.balance(), await other.balance()], [0, 1])
    })
  })
}

const test = testWith(Object.values(drivers[dialect])[0])

test('a pool is refused, and its connections are accepted', async ({ db }) => {
  const isPostgres = dialect === 'postgres'
  const pool = isPostgres
    ? new (require('pg').Pool)({ connectionString: url })
    : require('mysql2/promise').createPool(url)
  const pooled = await (isPostgres ? pool.connect() : pool.getConnection())
  try {
    await createTable(pool)
    await assert.rejects(claim(pool, { a: 1 }), { name: 'TypeError', message: /not a pool/ })
    await pooled.query('BEGIN')
    await claim(pooled, { a: 2 }, { checkIsolation: false })
    await pooled.query('COMMIT')
  } finally {
    pooled.release()
    await pool.end()
  }
  assert.deepEqual(await db.marks(), [2])
})

test('wrong arguments fail at the call', async ({ db, locks }) => {
  const lock = locks.lock('a')
  await db.rows('BEGIN')
  for (const guard of [lock, Promise.resolve(), 34, 'a', null, {}, [34], { a: '34' }])
    await assert.rejects(claim(db.raw, guard), /TypeError: expected a guard/)
  for (const a of [0, 1.5, 2 ** 53 + 2]) await assert.rejects(claim(db.raw, { a }), Invalid)
  for (const connection of [undefined, url, Promise.resolve(db.raw), { query: db.rows }])
    await assert.rejects(claim(connection, { a: 1 }), /TypeError: expected a connection/)
  for (const options of [null, false, { check: false }, { checkIsolation: 'no' }])
    await assert.rejects(claim(db.raw, { a: 1 }, options), TypeError)
  await assert.rejects(claim({ dialect: 'oracle', query: db.rows }, { a: 1 }), /dialect must be/)
  await assert.rejects(claim({ dialect, query() {} }, { a: 1 }), /array of rows/)
  assert.deepEqual(await db.marks(), [])
})

/** Stops a holder between two statements, deposits as its successor, and resumes it. */
async function pauseAHolder({ db, locks, script }, before, after) {
  const connect = {
    postgres: `const db = new (require('pg').Client)('${url}').on('error', () => {})
      await db.connect()`,
    mysql: `const db = await require('mysql2/promise').createConnection('${url}')
      await db.query('${READ_COMMITTED}')`,
  }
  const code = `const { claim } = require('leasehold/fence')
    ${connect[dialect]}
    const work = async (guard) => {
      await db.query('BEGIN')
      ${before}
      require('fs').writeSync(1, ' ')
      process.kill(process.pid, 'SIGSTOP')
      ${after}
      await db.query('UPDATE accounts SET balance = 100')
      await db.query('COMMIT')
    }
    await locks.lock('accounts/7', { ttl: '1s' }).run(work).catch((lost) => {
      console.log(lost.cause?.name ?? lost.name)
    })
    await db.end()`
  const done = exec(process.execPath, ['-e', script(code)])
  await Promise.race([once(done.child.stdout, 'data'), done])
  await locks.lock('accounts/7').run(db.deposit)
  await db.rows('COMMIT')
  await until(() => readFileSync(`/proc/${done.child.pid}/stat`, 'utf8').includes(') T '))
  done.child.kill('SIGCONT')
  const { stdout } = await done
  assert.equal(await db.balance(), 1)
  return stdout.trim()
}

test('a paused holder is rejected', async (context) => {
  assert.equal(await pauseAHolder(context, '', 'await claim(db, guard)'), 'Stale')
})

if (dialect === 'postgres') {
  test('a holder paused after its claim does not block its successor', async (context) => {
    const claims = "await claim(db, guard, { idleTimeout: '1s' })"
    assert.match(await pauseAHolder(context, claims, ''), /error/i)
  })

  test('a type with the name of the table is reported', async ({ db }) => {
    await db.rows('BEGIN; DROP TABLE fences; CREATE TYPE fences AS ENUM ()')
    await assert.rejects(createTable(db.raw), { code: '42710' })
  })

  test('the table is created through a callback that unescapes dollar signs', async ({ db }) => {
    await db.rows('DROP TABLE fences')
    await createTable({ dialect, query: (sql) => db.rows(sql.replaceAll('$$', '$')) })
    assert.deepEqual(await db.marks(), [])
  })

  test('the table is created without PL/pgSQL', async ({ db }) => {
    await db.rows('BEGIN; DROP TABLE fences; DROP EXTENSION plpgsql CASCADE')
    await createTable(db.raw)
    assert.deepEqual(await db.marks(), [])
  })

  test('a compatible database or a callback without rows gets the plain statement', async () => {
    for (const rows of [[{ version: 'CockroachDB CCL v24.1.0' }], undefined]) {
      const query = mock.fn(() => rows)
      await createTable({ dialect, query })
      assert.match(query.mock.calls.at(-1).arguments[0], /^CREATE TABLE/)
    }
  })

  test('a claim behind a COMMIT that is under way is refused', async ({ db }) => {
    for (const pipeline of [false, true]) {
      const client = new (require('pg').Client)({ connectionString: url, pipeline })
      await client.connect()
      try {
        await client.query('BEGIN')
        const [earlier, commit] = [client.query('SELECT 1'), client.query('COMMIT')]
        await earlier
        await assert.rejects(claim(client, { a: 1 }), { name: 'Invalid', hint: /run BEGIN/ })
        await commit
      } finally {
        await client.end()
      }
    }
    assert.deepEqual(await db.marks(), [])
  })

  test('the example runs', async ({ db, locks }) => {
    await db.rows('DROP TABLE fences')
    const [code] = readFileSync('../../docs/fencing.md', 'utf8').match(/(?<=```js\n).*?(?=```)/s)
    const body = code.replace(/import (.*) from (.*)/, 'const $1 = require($2)')
    await new (async () => {}).constructor('require', 'db', 'locks', body)(require, db.raw, locks)
    assert.deepEqual([await db.balance(), (await db.marks()).length], [1, 1])
  })
}
