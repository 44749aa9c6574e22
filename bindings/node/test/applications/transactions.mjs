// What `lock.transaction` promises with every library. It needs `fences`, and one row in `accounts`.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import Redis from 'ioredis'
import { connect } from 'leasehold'
import { Stale } from 'leasehold/fence'
import { isFree, redis, until } from '../support.mjs'
import { frozenHolder, untilBlocked } from './earlier-holders.mjs'

const SHARED = { 'read lock': { shared: true }, semaphore: { permits: 4 } }

/**
 * `query(tx, sql)` runs a statement in the library's transaction, and `rows(sql)` outside it. Both
 * return rows. `other` is a pool of the plain driver. The last tests break a connection, so only a
 * pool is usable afterwards.
 */
export async function testTransactions(t, { dialect, db, query, rows, other, isPool = true }) {
  const stored = async () => (await rows('SELECT balance FROM accounts'))[0].balance
  const deposit = async (tx) => {
    const [{ balance }] = await query(tx, 'SELECT balance FROM accounts')
    await query(tx, `UPDATE accounts SET balance = ${balance + 1}`)
    return balance + 1
  }
  const depositAnd = (more) => async (tx, guard, signal) => {
    await deposit(tx)
    return more(tx, guard, signal)
  }
  const observer = connect(redis)
  t.after(() => observer.close())

  /** After `body`, the balance is `expected`, and the lock is free. */
  const test = (name, expected, body) =>
    t.test(name, async () => {
      await rows('UPDATE accounts SET balance = 0')
      await rows('DELETE FROM fences')
      const events = []
      await using locks = connect(redis, { ttl: '10m', onEvent: (it) => events.push(it.kind) })
      await body({ locks, lock: locks.lock('accounts/7'), events })
      assert.deepEqual([await stored(), await isFree(observer, 'accounts/7')], [expected, true])
    })

  await test('four callers store 100 of 100 updates', 100, async ({ lock }) => {
    const results = new Set()
    const caller = async () => {
      for (let round = 0; round < 25; round++) results.add(await lock.transaction(db, deposit))
    }
    await Promise.all([1, 2, 3, 4].map(caller))
    assert.equal(results.size, 100)
  })

  await test('an error of the work rolls back', 1, async ({ lock }) => {
    const error = new RangeError('the work failed')
    const work = depositAnd(() => Promise.reject(error))
    await assert.rejects(lock.transaction(db, work), (it) => it === error)
    await lock.transaction(db, deposit)
  })

  await test('unfinished work rolls back', 0, async ({ lock }) => {
    const work = depositAnd(() => [new Promise(() => {})])
    await assert.rejects(lock.transaction(db, work), /TypeError.*pending promises/)
  })

  await test('a stale holder does no work', 0, async ({ lock }) => {
    await lock.transaction(db, () => {})
    await rows('UPDATE fences SET fence = 9007199254740991')
    await assert.rejects(lock.transaction(db, deposit), Stale)
  })

  await test('a loss before the commit rolls back', 0, async () => {
    await using locks = connect('memory:')
    const work = depositAnd((_tx, _guard, signal) =>
      Promise.all([once(signal, 'abort'), locks.simulateLoss('a')]),
    )
    await assert.rejects(locks.lock('a').transaction(db, work), { name: 'Lost' })
  })

  await test('a loss that shows after the commit is no failure', 1, async ({ lock, events }) => {
    const store = new Redis(redis)
    const work = depositAnd(() => store.del('lock:accounts/7').finally(() => store.quit()))
    assert.equal(await lock.transaction(db, work), 1)
    await until(() => events.includes('lost'))
  })

  await test('an open transaction is refused', 1, async ({ locks, lock }) => {
    const nested = (tx) => locks.lock('other').transaction(tx, deposit)
    const work = depositAnd((tx) => assert.rejects(nested(tx), /TypeError.*not a transaction/))
    await lock.transaction(db, work)
  })

  await test('a drain waits for the commit', 1, async ({ locks, lock }) => {
    let drained
    await lock.transaction(db, async (tx) => {
      drained = locks.drain('1m')
      await assert.rejects(locks.lock('other').acquire(), /shutting down/)
      await deposit(tx)
    })
    assert.deepEqual(await drained, [])
  })

  await test('closing the client rolls back', 0, async ({ locks, lock }) => {
    const work = depositAnd(() => locks.close())
    await assert.rejects(lock.transaction(db, work), { name: 'Lost' })
  })

  if (dialect === 'postgres') {
    await test('work that hides the error of a query fails', 0, async ({ lock }) => {
      const work = depositAnd((tx) => query(tx, 'SELECT 1 / 0').catch(() => {}))
      await assert.rejects(lock.transaction(db, work), {
        name: 'Invalid',
        message: /a query of the work has failed the transaction/,
        hint: /savepoint/,
      })
    })
  }

  for (const [type, options] of Object.entries(SHARED)) {
    await test(
      `a ${type} fails on a newer mark, and raises it only on SQLite`,
      1,
      async ({ locks }) => {
        const lock = locks.lock('accounts/7', options)
        await rows("INSERT INTO fences VALUES ('accounts/7', 1)")
        const token = await lock.transaction(
          db,
          depositAnd((_, guard) => guard.fencingToken),
        )
        const [{ fence }] = await rows('SELECT fence FROM fences')
        assert.equal(Number(fence), dialect === 'sqlite' ? token : 1)
        await rows('UPDATE fences SET fence = 9007199254740991')
        await assert.rejects(lock.transaction(db, deposit), Stale)
      },
    )
  }

  await test('a semaphore of one claims', 0, async ({ locks }) => {
    const lock = locks.lock('accounts/7', { permits: 1 })
    const token = await lock.transaction(db, (_, guard) => guard.fencingToken)
    assert.equal(Number((await rows('SELECT fence FROM fences'))[0].fence), token)
  })

  // MySQL and SQLite roll back by themselves after some errors, such as a deadlock.
  // These tests come last on SQLite, where TypeORM's one connection does not recover from them.
  const rollBack = (tx) => query(tx, 'ROLLBACK').catch(() => {})
  if (dialect === 'mysql') {
    await test('DDL, which commits, is not taken for a rollback', 1, async ({ lock }) => {
      await lock.transaction(
        db,
        depositAnd((tx) => query(tx, 'DROP TABLE IF EXISTS missing')),
      )
    })

    await test("a successor's claim does not hide a rollback", 0, async ({ lock }) => {
      const work = depositAnd(async (tx) => {
        await rollBack(tx)
        await rows("INSERT INTO fences VALUES ('accounts/7', 9007199254740991)")
      })
      await assert.rejects(lock.transaction(db, work), /transaction ended before/)
    })
  }

  for (const [type, options] of Object.entries({ mutex: {}, ...SHARED })) {
    await test(`work that hides a rollback fails under a ${type}`, 0, async ({ locks }) => {
      const call = locks.lock('accounts/7', options).transaction(db, depositAnd(rollBack))
      await assert.rejects(call, /transaction ended before|TRANSACTION_CLOSED|Failed query/)
    })
  }

  if (dialect === 'sqlite') return

  for (const [type, options] of Object.entries(isPool ? SHARED : {})) {
    await test(`a ${type} admits four, with and without a mark`, 0, async ({ locks }) => {
      for (const _ of ['without', 'with']) {
        let inside = 0
        const work = () => {
          inside++
          return until(() => inside === 4)
        }
        const lock = locks.lock('accounts/7', options)
        await Promise.all([1, 2, 3, 4].map(() => lock.transaction(db, work)))
      }
    })
  }

  await test('a signal ends the wait behind a frozen holder', 0, async () => {
    await using locks = connect('memory:')
    await using _ = await frozenHolder(locks, 'a', other)
    const stop = new AbortController()
    const call = locks.lock('a').transaction(db, deposit, { signal: stop.signal })
    await untilBlocked({ dialect, rows }, call)
    stop.abort(new RangeError('the client has left'))
    await assert.rejects(call, RangeError)
    assert(await isFree(locks, 'a'))
    await locks.lock('b').transaction(db, () => {})
  })

  await test("the work follows a long wait, with the database's own timeout", 1, async () => {
    const setting =
      dialect === 'mysql' ? '@@innodb_lock_wait_timeout' : "current_setting('lock_timeout')"
    const timeout = async (run) => String((await run(`SELECT ${setting} AS own`))[0].own)
    await using locks = connect('memory:', { wait: 0 })
    await using frozen = await frozenHolder(locks, 'a', other)
    const call = locks.lock('a').transaction(
      db,
      depositAnd((tx) => timeout((it) => query(tx, it))),
    )
    await untilBlocked({ dialect, rows }, call)
    await sleep(1200) // longer than one statement of the claim waits
    await frozen.resume()
    assert.equal(await call, await timeout(rows))
  })

  if (dialect === 'postgres') {
    await test('the work may change the search path', 1, async ({ lock }) => {
      await lock.transaction(
        db,
        depositAnd((tx) => query(tx, 'SET LOCAL search_path = pg_catalog')),
      )
    })
  }

  await test('a killed connection fails after the work', Number(isPool), async ({ lock }) => {
    const [own, kill, find] = {
      postgres: [
        'pg_backend_pid()',
        (id) => `SELECT pg_terminate_backend(${id})`,
        'pg_stat_activity WHERE pid',
      ],
      mysql: ['connection_id()', (id) => `KILL ${id}`, 'information_schema.processlist WHERE id'],
    }[dialect]
    let wasHeld = false
    const work = depositAnd(async (tx, guard) => {
      const [{ id }] = await query(tx, `SELECT ${own} AS id`)
      await rows(kill(id))
      await until(async () => (await rows(`SELECT 1 FROM ${find} = ${id}`)).length === 0)
      await observer.ping()
      wasHeld = guard.held
    })
    await assert.rejects(lock.transaction(db, work), (it) => !(it instanceof assert.AssertionError))
    assert(wasHeld)
    if (isPool) await lock.transaction(db, deposit)
  })
}
