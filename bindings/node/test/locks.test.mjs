import assert from 'node:assert/strict'
import { getEventListeners, on, once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { hostname } from 'node:os'
import { DatabaseSync } from 'node:sqlite'
import { inspect } from 'node:util'
import { Busy, connect, Invalid, Lost } from 'leasehold'
import { isFree, logs, testOn, until } from './support.mjs'

const test = testOn('memory:')
const require = createRequire(import.meta.url)
const fail = () => Promise.reject(new RangeError('the work failed'))

test('a mutex excludes, and its tokens rise', async (locks) => {
  const lock = locks.lock('job', { ttl: 120_000, wait: 0, label: 'me' })
  const first = await lock.acquire()
  const { signal } = first
  assert(first.remaining > 60_000 && first.remaining <= 120_000)
  await first.extend('1h')
  assert(first.remaining > 3_000_000)
  assert.equal(await lock.tryAcquire(), null)
  await assert.rejects(lock.acquire(), {
    name: 'Busy',
    holder: /\(me\)/,
    hint: /wait/,
    retryable: true,
  })
  assert.equal((await locks.inspect('job')).holders[0].fencingToken, first.fencingToken)
  await first[Symbol.asyncDispose]()
  await first.release()
  assert.equal(first.ttl, 120_000)
  assert.throws(() => first.check(), Lost)
  assert((await lock.run((guard) => guard.fencingToken)) > first.fencingToken)
  assert(!signal.aborted)
})

test('a waiter starts on a short lease, and extends it', async (locks) => {
  const lock = locks.lock('job')
  // A stalled process can miss the first 100 ms.
  await until(async () => {
    const first = await lock.acquire()
    const waiter = lock.run(async (guard) => {
      const { remaining } = guard
      await until(() => guard.remaining > 500_000)
      return remaining
    })
    await until(async () => (await locks.inspect('job')).waiting)
    await first.release()
    return (await waiter) < 9000
  })
})

test('readers, permits and multi-locks', async (locks) => {
  const reader = locks.lock('job', { shared: true })
  assert.equal(await reader.run(() => reader.run(() => locks.lock('job').tryAcquire())), null)
  const pool = locks.lock('job', { permits: 2 })
  assert.equal(await pool.run(() => pool.run(() => pool.tryAcquire())), null)
  await locks.lock(['b', 'a']).run((guard) => {
    assert.deepEqual(Object.keys(guard.fencingTokens), ['a', 'b'])
    assert.throws(() => guard.fencingToken, Invalid)
    assert.throws(() => guard.name, Invalid)
  })
})

test('any one of several names', async (locks) => {
  const gpus = locks.lock(['a', 'b'], { any: true })
  await using one = await gpus.acquire()
  await using another = await gpus.acquire()
  assert.deepEqual([one.name, another.name].sort(), ['a', 'b'])
  assert.equal(await gpus.tryAcquire(), null)
  assert.throws(() => locks.lock(['a', 'a'], { any: true }), /twice/)
})

test('a rate limit counts weights', async (locks) => {
  const mails = (weight) => locks.lock('job', { permits: 5, weight, atLeast: '1h', wait: 0 })
  const take = (weight) => mails(weight).run(() => {})
  await take(3)
  await assert.rejects(take(3), Busy)
  await take(2)
  await assert.rejects(take(1), Busy)
  assert.throws(() => mails(6), Invalid)
})

test('a holder has fields', async (locks) => {
  await using _ = await locks.lock('job', { label: 'a; b' }).acquire()
  const busy = await locks
    .lock('job', { wait: 0 })
    .acquire()
    .catch((error) => error)
  for (const { label, host, pid } of [busy, ...(await locks.inspect('job')).holders]) {
    assert.deepEqual([label, host, pid], ['a; b', hostname(), process.pid])
  }
})

test('a limit is accepted, and one past it is refused', async (locks) => {
  const election = locks.election('job')
  const leader = await election.candidate('').acquire()
  for (const [limit, past, call] of [
    ['é'.repeat(256), 'x', (name) => locks.lock(name)],
    ['é'.repeat(256), 'x', (name) => locks.inspect(name)],
    ['é'.repeat(100), 'x', (label) => locks.lock('a', { label })],
    ['é'.repeat(2048), 'x', (value) => election.candidate(value)],
    ['é'.repeat(2048), 'x', (value) => leader.proclaim(value)],
    [100, -1, (ttl) => locks.lock('a', { ttl })],
    [100, -1, (atMost) => locks.lock('a', { atMost })],
    [86_400_000, 1, (ttl) => locks.lock('a', { ttl })],
    [86_400_000, 1, (atLeast) => locks.lock('a', { atLeast })],
    [86_400_000, 1, (ttl) => leader.extend(ttl)],
    [1_000_000, 1, (permits) => locks.lock('a', { permits })],
    [256, 1, (length) => locks.lock(Array.from({ length }, (_, at) => `${at}`))],
    [2 ** 52, 1, (tokenBase) => connect('memory:', { tokenBase }).close()],
  ]) {
    const accepted = call(limit)
    if (accepted instanceof Promise) await accepted
    await assert.rejects(async () => call(limit + past), Invalid, `${call}`)
  }
  await leader.release()
})

test('an election', async (locks) => {
  const election = locks.election('job')
  const changes = election.observe()
  assert.equal((await changes.next()).value, null)
  await election.candidate('a').run(async (lead) => {
    assert.deepEqual(await election.leader(), { term: lead.fencingToken, value: 'a' })
    await lead.proclaim('b')
    assert.equal((await changes.next()).value.value, 'b')
  })
})

test('once per period', async (locks) => {
  for (const retryFailed of [false, true]) {
    const job = locks.oncePer(`job/${retryFailed}`, '1h', { retryFailed })
    await assert.rejects(job.run(fail), RangeError)
    assert.equal(await job.run(() => 7), retryFailed ? 7 : null)
    assert.equal(await job.run(() => 7), null)
  }
})

test('a loss aborts the signal, is logged, and carries the outcome of the work', async (locks) => {
  const lose = (end) => async (_, signal) => {
    await Promise.all([once(signal, 'abort'), locks.simulateLoss('job')])
    assert(signal.reason instanceof Lost)
    return end()
  }
  await assert.rejects(locks.lock('job').run(lose(() => 7)), { reason: 'revoked', result: 7 })
  const { signal } = new AbortController()
  await assert.rejects(
    locks.lock('job').run(lose(fail), { signal }),
    (it) => it.cause instanceof RangeError,
  )
  assert.deepEqual(getEventListeners(signal, 'abort'), [])
  await until(() => logs.some((it) => it.level === 'error' && it.message.includes('"job": lost')))
})

test('aborting leaves the queue and reaches running work', async (locks) => {
  const [lock, controller] = [locks.lock('job'), new AbortController()]
  const options = { signal: controller.signal }
  await lock.run(async (_, signal) => {
    const waiter = lock.acquire(options)
    await until(async () => (await locks.inspect('job')).waiting === 1)
    controller.abort(new RangeError('enough'))
    await assert.rejects(waiter, RangeError)
    assert(signal.reason instanceof RangeError)
    await until(async () => (await locks.inspect('job')).waiting === 0)
  }, options)
  await assert.rejects(lock.run(assert.fail, options), RangeError)
  assert(await isFree(locks))
})

test('closing fails holders and waiters', async (locks) => {
  const { signal } = await locks.lock('job').acquire()
  await Promise.all([
    assert.rejects(locks.lock('job').acquire(), { code: 'closed' }),
    locks.close(),
  ])
  await until(() => signal.aborted)
})

test('bad arguments fail at the call', async (locks) => {
  for (const options of [
    5000,
    null,
    { timeout: 5 },
    { at_most: 500 },
    { permits: 1.5 },
    { wait: 5n },
    { wait: fail },
  ]) {
    assert.throws(() => locks.lock('job', options), TypeError)
  }
  for (const options of [
    ...[-1, NaN, -Infinity, 'soon', '5000'].map((wait) => ({ wait })),
    { ttl: Infinity },
    { ttl: 30 },
    { shared: true, permits: 2 },
    { atMost: 500, progressWithin: 500 },
  ]) {
    assert.throws(() => locks.lock('job', options), Invalid)
  }
  assert.throws(() => locks.lock('job', {}, fail), TypeError)
  assert.throws(() => locks.lock(['a', 42]), TypeError)
  assert.throws(() => locks.lock([]), Invalid)
  assert.throws(() => connect(undefined), TypeError)
  assert.throws(() => connect('reddis:'), Invalid)
  const lock = locks.lock('job')
  await assert.rejects(lock.acquire({ wait: 5 }), TypeError)
  await assert.rejects(lock.acquire(new AbortController().signal), TypeError)
  await assert.rejects(lock.run(Promise.resolve()), TypeError)
  await assert.rejects(
    lock.run(async function* () {}),
    TypeError,
  )
  assert(await isFree(locks))
})

test('import and require give the same classes', () => {
  assert.equal(require('leasehold').Busy, Busy)
})

test('a guard keeps its tokens after the release, and says that it is released', async (locks) => {
  const guard = await locks.lock('released').acquire()
  const token = guard.fencingToken
  await guard.release()
  assert.deepEqual([guard.fencingToken, guard.remaining, guard.signal.aborted], [token, 0, false])
  const released = { name: 'Lost', code: 'lost', reason: 'released', lock: 'released' }
  assert.throws(() => guard.check(), released)
  await assert.rejects(guard.extend(1000), released)
  await assert.rejects(guard.intoLease(), released)
})

test('a grant that arrives together with an abort of its call is released', async (locks) => {
  const controller = new AbortController()
  await locks.ping()
  const first = locks.lock('first').run(() => controller.abort())
  const second = locks.lock('second').acquire({ signal: controller.signal })
  // Both grants are ready when the event loop runs again.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200)
  await Promise.all([first, assert.rejects(second, { name: 'AbortError' })])
  await locks.lock('second', { wait: '20s' }).run(() => {})
})

test('names at the edge of what needs no native validation are valid or refused at once', async (locks) => {
  await locks.lock('azAZ09_./:-'.padEnd(512, 'x')).run(() => {})
  for (const name of ['', 'x'.repeat(513), 'a\n', '~a']) {
    assert.throws(() => locks.lock(name), { name: 'Invalid' })
  }
})

test('native.ts declares exactly the methods of the addon', () => {
  const source = readFileSync('lib/native.ts', 'utf8')
  const declared = [...source.matchAll(/interface (\w+)(.*?)^}/gms)].flatMap(([, name, body]) =>
    body.match(/(?<=^ {2})\w+/gm).map((it) => `${name}.${it}`),
  )
  const actual = Object.entries(require('../dist/native').addon).flatMap(([name, { prototype }]) =>
    Object.getOwnPropertyNames(prototype ?? {})
      .filter((it) => it !== 'constructor')
      .map((it) => `${name}.${it}`),
  )
  assert.deepEqual(declared.sort(), actual.sort())
})

test('a printed error shows its hint', async (locks) => {
  const lock = locks.lock('job', { wait: 0 })
  await lock.run(() => assert.rejects(lock.acquire(), (it) => /hint: .*wait/.test(inspect(it))))
})

test('work that is returned unfinished is refused', async (locks) => {
  const run = (result) => locks.lock('job').run(() => result)
  const [done, failed, pending] = [Promise.resolve(), fail(), new Promise(() => {})]
  failed.catch(() => {})
  // biome-ignore lint/suspicious/noThenProperty: it stands for a query that starts when awaited
  const query = { then: assert.fail }
  const lazy = [[done, pending], new Set([pending]), [query], { subscribe() {}, pipe() {} }]
  lazy.push([1].values().map(String), Iterator.concat([1]), new ReadableStream().values())
  lazy.push(new DatabaseSync(':memory:').prepare('SELECT 1').iterate(), on(new EventTarget(), 'a'))
  lazy.push({ next() {}, async *[Symbol.asyncIterator]() {} }) // like a cursor of MongoDB
  for (const result of lazy) await assert.rejects(run(result), /TypeError.*after the release/)
  for (const result of [
    [done, failed],
    [],
    [1, null, {}],
    { pending },
    [1].values(),
    new Map().keys(),
    { next() {} },
    { next() {}, *[Symbol.iterator]() {} }, // like a page of results
    process.stdout,
  ])
    assert.equal(await run(result), result)
})

test('a mock or a strict proxy is not taken for unfinished work', async (locks) => {
  const proxy = (get) =>
    new Proxy(
      {},
      { get: (_, key) => (key === 'then' || typeof key === 'symbol' ? null : get(key)) },
    )
  for (const result of [proxy(() => () => {}), proxy(assert.fail)]) {
    assert.equal(await locks.lock('job').run(() => result), result)
    assert.equal((await locks.lock('job').run(() => [result]))[0], result)
  }
})
